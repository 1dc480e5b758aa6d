import { integer, listOf, oneOf } from '../../../src/cli/parser/flags.js'
import { type CommandSpec, type Flags, HELP, JSON_OPTION } from '../../../src/cli/specs/spec.js'
import { ASSUMPTIONS, WORKLOAD_NAMES } from '../../simulation/setting.js'

export const MEMORIES = ['kept', 'lost'] as const
/** Larger quorums are slow to simulate and test nothing new. */
const MAX_MEMBERS = 9
const MAX_JOBS = 256
const MAX_SEEDS = 1_000_000_000

export const SIMULATE_FLAGS = {
  seeds: {
    name: 'seeds',
    value: 'N',
    parse: integer(1, MAX_SEEDS),
    help: 'number of fault schedules to run per configuration (default: 1000)',
  },
  first: { name: 'first', value: 'N', parse: integer(1, MAX_SEEDS), help: 'seed of the first schedule (default: 1)' },
  jobs: {
    name: 'jobs',
    value: 'N',
    parse: integer(1, MAX_JOBS),
    help: 'number of worker threads (default: one per core)',
  },
  seed: { name: 'seed', value: 'S', parse: integer(1, 2 * MAX_SEEDS), help: 'run one schedule and print its timeline' },
  only: {
    name: 'only',
    value: 'LIST',
    help: 'with --seed: inject only these faults, numbered as in the timeline, such as 2,5 or 2,loss',
  },
  svg: { name: 'svg', value: 'FILE', choice: 'file', help: 'with --seed: write the timeline as an SVG image' },
  members: {
    name: 'members',
    value: 'N',
    repeatable: true,
    parse: listOf(integer(1, MAX_MEMBERS)),
    help: 'number of servers in the quorum, or a list such as 3,5 (default: 3)',
  },
  memory: {
    name: 'memory',
    value: MEMORIES.join('|'),
    choice: MEMORIES,
    parse: oneOf(MEMORIES),
    help: 'whether server data survives a restart (default: both; with --seed: lost)',
  },
  breaks: {
    name: 'break',
    value: 'WHAT',
    choice: ASSUMPTIONS,
    parse: oneOf(ASSUMPTIONS),
    help: `deliberately break a safety assumption: ${ASSUMPTIONS.join(', ')}`,
  },
  workload: {
    name: 'workload',
    value: 'NAME',
    choice: WORKLOAD_NAMES,
    parse: oneOf(WORKLOAD_NAMES),
    help: `test a feature instead of plain leases: ${WORKLOAD_NAMES.join(', ')}`,
  },
  scenario: {
    name: 'scenario',
    value: 'NAME',
    help: 'run a safety experiment, such as those on Redlock, or "list" to list them',
  },
  timeline: { name: 'timeline', help: 'with --scenario: print the timeline even if it is long' },
} satisfies Flags

export const SIMULATE: CommandSpec = {
  name: 'simulate',
  usage: 'holdfast simulate [options]',
  summary: 'test holdfast against random faults in simulated time',
  positionals: [],
  required: 0,
  wraps: false,
  options: [...Object.values(SIMULATE_FLAGS), JSON_OPTION, HELP],
  notes: [
    'The production lease code runs against simulated servers, networks and clocks. No real store is contacted, ' +
      'and the same seed always produces the same result.',
    'Each violation is printed with a command that reproduces it with a minimal set of faults.',
  ],
  examples: [
    ['holdfast simulate', 'run 1,000 schedules per configuration on all cores'],
    ['holdfast simulate --seed 7', 'print the timeline of one schedule'],
    ['holdfast simulate --seed 7 --svg seven.svg', 'also save the timeline as an image'],
    ['holdfast simulate --break pause', 'pause holders past their TTL and check that fencing rejects late writes'],
    ['holdfast simulate --scenario list', 'list the safety experiments'],
  ],
}
