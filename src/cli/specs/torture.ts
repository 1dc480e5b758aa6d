import { type CommandSpec, HELP, JSON_OPTION } from './spec.js'

export const KINDS = [
  'sqlite',
  'redis',
  'sentinel',
  'cluster',
  'redlock',
  'postgres',
  'postgres-table',
  'mysql',
  'mysql-table',
  'etcd',
  'zookeeper',
] as const
export const WORKLOADS = ['lease', 'election', 'once', 'semaphore'] as const
export const FAULTS = [
  'kill-holder',
  'kill-waiter',
  'pause-holder',
  'pause-waiter',
  'block-holder',
  'partition',
  'lose-requests',
  'lose-replies',
  'delay',
  'restart',
  'restart-empty',
  'failover',
  'clock-step',
] as const

export type Kind = (typeof KINDS)[number]
export type Workload = (typeof WORKLOADS)[number]
export type FaultName = (typeof FAULTS)[number]

export const TORTURE: CommandSpec = {
  name: 'torture',
  usage: 'holdfast torture (--launch KIND | --store URL) [options]',
  summary: 'test holdfast against faults on real servers',
  positionals: [],
  required: 0,
  wraps: false,
  options: [
    { name: 'launch', value: 'KIND', choice: KINDS, help: `start temporary servers: ${KINDS.join(', ')}` },
    {
      name: 'store',
      value: 'URL',
      repeatable: true,
      choice: 'store',
      help: 'use an existing store, or "env" for $HOLDFAST_STORE; repeat for a quorum',
    },
    {
      name: 'duration',
      value: 'DURATION',
      help: 'start no fault after this time (default: 1m, or none with --cycles)',
    },
    { name: 'cycles', value: 'N', help: 'stop after this many faults' },
    { name: 'seed', value: 'N', help: 'seed of the fault schedule (default: random)' },
    { name: 'faults', value: 'LIST', choice: FAULTS, help: `inject only some of: ${FAULTS.join(', ')}` },
    { name: 'workloads', value: 'LIST', choice: WORKLOADS, help: `run only some of: ${WORKLOADS.join(', ')}` },
    { name: 'ttl', value: 'DURATION', help: 'TTL of the leases (default: 1s to 2s with --launch, 3s with --store)' },
    { name: 'label', value: 'TEXT', help: 'name of this run in the output' },
    { name: 'report', value: 'FILE', choice: 'file', help: 'write an HTML report with a timeline' },
    JSON_OPTION,
    HELP,
  ],
  notes: [
    'Three worker processes update a fenced and an unfenced resource while faults hit them. The history is checked ' +
      'for overlapping leases, fencing tokens out of order, lost updates, progress and leftovers.',
    'With --store, the workers use a random namespace, and faults affect only them and their connections.',
  ],
  examples: [
    ['holdfast torture --launch sqlite --duration 10s', 'needs no server'],
    ['holdfast torture --launch redlock --report redlock.html', 'test a quorum of five Redis servers'],
    ['holdfast torture --store redis://localhost --cycles 20', 'test your own server without restarting it'],
  ],
}
