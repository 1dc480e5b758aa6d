import { usageError } from '../../../src/cli/exit.js'
import { integer, listOf, oneOf, positiveDuration } from '../../../src/cli/parser/flags.js'
import { type CommandSpec, type Flags, HELP, JSON_OPTION } from '../../../src/cli/specs/spec.js'
import { parseDuration } from '../../../src/connect/duration.js'
import {
  ALL_FAULTS,
  ALL_WORKLOADS,
  EXTRA_WORKLOADS,
  type FaultName,
  HEARTBEATS,
  LASTING_FAULTS,
  LAUNCH_KINDS,
  REPLICATION_FAULTS,
  REPLICATION_MODES,
  WORKLOAD_CHOICES,
  WORKLOADS,
} from '../../torture/names.js'

const MAX_COUNT = 999_999_999

function parseFaults(flag: string, text: string): FaultName[] {
  if (text === 'none') return []
  if (text.split(',').includes('none')) throw usageError(`${flag} none cannot be combined with a fault`)
  return listOf(oneOf(ALL_FAULTS))(flag, text)
}

export const TORTURE_FLAGS = {
  launch: {
    name: 'launch',
    value: 'KIND',
    choice: LAUNCH_KINDS,
    parse: oneOf(LAUNCH_KINDS),
    help: `start temporary servers: ${LAUNCH_KINDS.join(', ')}`,
  },
  store: {
    name: 'store',
    value: 'URL',
    repeatable: true,
    choice: 'store',
    help: 'use an existing store, or "env" for $HOLDFAST_STORE; repeat for a quorum',
  },
  durationMs: {
    name: 'duration',
    value: 'DURATION',
    parse: positiveDuration,
    help: 'start no fault after this time (default: 1m, or none with --cycles)',
  },
  cycles: { name: 'cycles', value: 'N', parse: integer(1, MAX_COUNT), help: 'stop after this many faults' },
  seed: {
    name: 'seed',
    value: 'N',
    parse: integer(0, MAX_COUNT),
    help: 'seed of the fault schedule (default: random)',
  },
  faults: {
    name: 'faults',
    value: 'LIST',
    choice: [...ALL_FAULTS, 'none'],
    parse: parseFaults,
    help: `inject only some of: ${ALL_FAULTS.join(', ')}; or none, with the service workload`,
  },
  replication: {
    name: 'replication',
    value: 'MODE',
    choice: REPLICATION_MODES,
    parse: oneOf(REPLICATION_MODES),
    help: 'whether a Redis or SQL primary waits for a replica in faults between servers: async (default) or sync',
  },
  workloads: {
    name: 'workloads',
    value: 'LIST',
    choice: ALL_WORKLOADS,
    parse: listOf(oneOf(WORKLOAD_CHOICES)),
    help: `run some of: ${WORKLOADS.join(', ')} (the default), ${EXTRA_WORKLOADS.join(', ')}`,
  },
  workload: {
    name: 'workload',
    value: 'NAME',
    choice: WORKLOAD_CHOICES,
    parse: listOf(oneOf(WORKLOAD_CHOICES)),
    help: 'run one of those, or "service": a steady load whose work must get done',
  },
  heartbeat: {
    name: 'heartbeat',
    value: 'WHERE',
    choice: HEARTBEATS,
    parse: oneOf(HEARTBEATS),
    help: 'where workers renew: event-loop (default), standby-thread or thread',
  },
  latency: {
    name: 'latency',
    value: 'DURATION',
    help: 'add this to each round trip; 2ms,30ms,80ms sets it for each worker',
  },
  ttlMs: {
    name: 'ttl',
    value: 'DURATION',
    parse: parseDuration,
    help:
      'TTL of the leases (default: 1s to 2s with --launch, 3s with --store, 5s for faults between servers, ' +
      'more with --latency; service: 10s)',
  },
  label: { name: 'label', value: 'TEXT', help: 'name of this run in the output' },
  report: { name: 'report', value: 'FILE', choice: 'file', help: 'write an HTML report with a timeline' },
  history: { name: 'history', value: 'FILE', choice: 'file', help: 'write each operation as a line of JSON' },
} satisfies Flags

export const TORTURE: CommandSpec = {
  name: 'torture',
  usage: 'holdfast torture (--launch KIND | --store URL) [options]',
  summary: 'test holdfast against faults on real servers',
  positionals: [],
  required: 0,
  wraps: false,
  options: [...Object.values(TORTURE_FLAGS), JSON_OPTION, HELP],
  notes: [
    'Three worker processes update a fenced and an unfenced resource while faults hit them. The history is checked ' +
      'for overlapping leases, fencing tokens out of order, lost updates, progress and leftovers.',
    'The service workload adds a leader, a job every second and 50 short leases a second. From one TTL plus 5s after ' +
      `each fault, that work must get done. Other workloads get ${LASTING_FAULTS.join(', ')} only with --faults.`,
    `The faults between servers are ${REPLICATION_FAULTS.join(', ')}. They run only if --faults names them, and ` +
      'need --launch, Linux, and a kind that has replicas.',
    'With --store, the workers use a random namespace, and faults affect only them and their connections.',
  ],
  examples: [
    ['holdfast torture --launch sqlite --duration 10s', 'needs no server'],
    ['holdfast torture --launch redlock --report redlock.html', 'test a quorum of five Redis servers'],
    ['holdfast torture --launch etcd --workload service --latency 60ms', 'check that work gets done'],
    ['holdfast torture --launch postgres --faults isolate-primary --replication sync', 'cut off the primary'],
    ['holdfast torture --store redis://localhost --cycles 20', 'test your own server without restarting it'],
  ],
}
