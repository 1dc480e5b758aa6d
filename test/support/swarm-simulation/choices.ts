/** What a seed can draw. The names of the options come from the product, and their values from here. */
import type { SeededRandom } from '../../../lab/simulation/index.js'
import type { OPTION_NAMES } from '../core/option-names.js'

export const STORES = ['server', 'cas', 'quorum-3', 'quorum-5'] as const

/** The last three never heal. A seed with any fault also reorders messages. */
export const FAULTS = [
  'crash',
  'wipe',
  'hang',
  'cut',
  'loss',
  'duplicates',
  'slow',
  'pause',
  'suspend',
  'late-start',
  'kill',
  'minority-down',
  'isolated',
] as const

export type OptionList = keyof typeof OPTION_NAMES

const acquirer = (prefix: string): Record<string, OptionList> => ({
  [`${prefix}run`]: 'acquire',
  [`${prefix}acquire`]: 'acquire',
  [`${prefix}tryRun`]: 'tryAcquire',
  [`${prefix}tryAcquire`]: 'tryAcquire',
})

/** The methods of each pattern, with the options that they accept. */
export const PATTERNS = {
  lease: acquirer(''),
  group: { runAll: 'acquire', acquireAll: 'acquire' },
  permit: acquirer('semaphore.'),
  permits: { 'semaphore.runMany': 'acquire', 'semaphore.acquireMany': 'acquire' },
  read: acquirer('read.'),
  write: acquirer('write.'),
  once: { once: 'once' },
  schedule: { schedule: 'schedule' },
  pause: { pauseJob: 'pauseJob' },
  trigger: { triggerJob: 'triggerJob' },
  elect: { elect: 'elect' },
  distribute: { distribute: 'distribute' },
  adopt: { adopt: 'adopt' },
  leaders: { leaders: 'leaders' },
  revoke: { revoke: 'revoke' },
} satisfies Record<string, Record<string, OptionList>>

export type Pattern = keyof typeof PATTERNS

export const DAY_MS = 86_400_000
/** The simulation starts at 21:46 in this zone, on the day before the one in UTC. */
export const ZONE = 'America/New_York'

/** `ttlMs` is the usual TTL of the seed, and `name` is unique to the client or call. */
type Draw = (random: SeededRandom, context: { readonly ttlMs: number; readonly name: string }) => unknown

const oneOf =
  (...values: [unknown, ...unknown[]]): Draw =>
  (random) =>
    random.pick(values)
const ttlTimes =
  (...factors: [number, ...number[]]): Draw =>
  (random, { ttlMs }) =>
    Math.round(ttlMs * random.pick(factors))

/** A plan is plain data, so `true` stands for a listener, and a number for a signal that aborts after that time. */
export const DRAWS: Record<string, Draw> = {
  namespace: oneOf('default', 'other'),
  ttlMs: ttlTimes(1, 1.5, 2),
  renewEveryMs: ttlTimes(0.1, 0.2, 0.45),
  callTimeoutMs: ttlTimes(0.125, 0.25),
  driftRatio: oneOf(0.005, 0.1),
  marginMs: oneOf(1, 100),
  lockDelayMs: ttlTimes(0.1, 0.6),
  fenceFloor: oneOf(5n, 2n ** 60n),
  fenceScope: oneOf('blue'),
  label: (random, { name }) => random.pick([name, name, 'shared']),
  waitForStore: oneOf(true),
  reentrant: oneOf(true),
  observe: oneOf(true),
  signal: (random, { ttlMs }) => random.pick([-1, 0, 10, 200, 200, ttlMs, ttlMs, 3 * ttlMs]) * random.next(),
  heartbeat: oneOf(false),
  minHoldMs: ttlTimes(0.2, 0.6, 1.5),
  maxHoldMs: ttlTimes(0.02, 0.2, 0.7),
  life: oneOf('outlives-process', { pids: [1] }),
  waitMs: (random, { ttlMs }) => random.pick([0, 1, 50, 400, ttlMs, Number.POSITIVE_INFINITY]),
  slot: oneOf('monday', 'monday', 'tuesday', new Date(1e12)),
  everyMs: oneOf(1_000, DAY_MS),
  timeZone: oneOf(ZONE),
  retry: oneOf(true, true, false),
  retainMs: oneOf(1_500, DAY_MS),
  history: oneOf(false),
  overdueAfterMs: oneOf(2 * DAY_MS),
  cron: oneOf('* * * * * *', '*/5 * * * * *', '*/5 * * * * *'),
  catchUpMs: oneOf(1_000, Number.POSITIVE_INFINITY),
  retries: oneOf(1, 2),
  onError: oneOf(true),
  onAlert: oneOf(true),
  forMs: oneOf(1_500, 4_000),
  reason: oneOf('Umzug "größer"'),
  plannedAt: (_random, { name }) => new Date(1e12 + Number(name.slice('call '.length))),
  drainMs: ttlTimes(0, 0.05, 0.5, 2),
  acceptCalls: oneOf(true),
  pollMs: oneOf(50, 600),
  limit: oneOf(1, 2, 2, 3, 10),
  fencedReads: oneOf(true),
  force: oneOf(true),
}

/** The options that no seed draws, and why. */
export const EXCLUDED: Record<string, string> = {
  environment: 'Every client gets its own virtual environment.',
  onWarning: 'Every client sets it, to count the warnings.',
  allowUnusualNames: 'It only lifts a check of the namespace. unit/core/namespace-slips tests that.',
  retryDelayMs: 'It needs minutes between runs. The simulation of job health draws it.',
  jitterMs: 'It needs a window of minutes. The simulation of job health draws it.',
  skipWhileRunning: 'It needs runs that outlast their period. The simulation of job health draws it.',
  idlePollMs: 'It needs minutes between runs. The simulation of job health draws it.',
  maxRunningJobs: 'It needs several jobs in one client. The random test in unit/jobs/limits has them.',
  maxKeys: 'It needs many keys and minutes. The fleets of fleet-seeds.ts draw it.',
  refreshMs: 'It needs many keys and minutes. The fleets of fleet-seeds.ts draw it.',
  rebalanceAfterMs: 'It needs many keys and minutes. The fleets of fleet-seeds.ts draw it.',
  fence: 'It needs a token from the same run. The random test in unit/core/switching has them.',
  recordErrors: 'It affects no lease. The simulation of job health draws it.',
  details: 'It only reads. The simulation of job health checks its results.',
  by: 'It only replaces the label in a record. The tests of stopJob() check it.',
  cancelTriggers: 'It belongs to stopJob(). The simulation of job health draws it.',
  count: 'It belongs to nextRuns(), which uses no store.',
  after: 'It belongs to nextRuns(), which uses no store.',
  timeoutMs: 'It belongs to check(), which no seed calls.',
  futureSlots: 'It needs a clock that is minutes ahead. The tests of clearHistory() have one.',
  done: 'It is a count of reportProgress(), and affects no lease. unit/jobs/progress checks it.',
  skipped: 'It is a count of reportProgress(), and affects no lease. unit/jobs/progress checks it.',
  failed: 'It is a count of reportProgress(), and affects no lease. unit/jobs/progress checks it.',
  total: 'It is a count of reportProgress(), and affects no lease. unit/jobs/progress checks it.',
}

/** The methods of `Leases` that are not in `PATTERNS`, and what covers them. */
export const OTHER_METHODS: Record<string, string> = {
  semaphore: 'Creates the lock of a drawn call.',
  readWrite: 'Creates the lock of a drawn call.',
  resumeJob: 'Ends each drawn pause that has no forMs.',
  close: 'Drawn for each client.',
  inspect: 'A step of the work.',
  check: 'Called at startup. Its trial lease has a key that nothing else uses.',
  heldKeys: 'A step of the work.',
  observe: 'Every client calls it.',
  list: 'Part of the audit.',
  history: 'Part of the audit.',
  jobs: 'Takes no lease. The simulation of job health covers it.',
  replicas: 'Takes no lease and no options.',
  stopJob: 'It needs runs that outlast a poll. The simulation of job health draws it.',
  observeJobs: 'Takes no lease and no options.',
  clearHistory: 'An act of an operator, after which the history promises nothing.',
}
