/** Recognizes the option names that people guess, or know from other libraries, and says what holdfast has instead. */

interface Guess {
  /** Separated by spaces. Case and the suffix `Ms` do not matter. */
  readonly names: string
  /** The options that may be meant, each with its advice. Those that the method accepts are suggested. */
  readonly meant: Readonly<Record<string, string>>
  /** The advice if the method acquires leases, but accepts none of them. */
  readonly otherwise?: string
}

const WAIT = 'To limit the wait, set waitMs'
const HOLD = 'To limit how long the lease is held, set maxHoldMs'
const WAIT_ELSEWHERE = 'To wait for a key that is held, pass waitMs to run() or acquire()'

const GUESSES: readonly Guess[] = [
  {
    names: 'timeout lockTimeout timeLimit deadline',
    meant: {
      waitMs: WAIT,
      maxHoldMs: HOLD,
      timeoutMs: 'To limit the time, set timeoutMs',
      callTimeoutMs: `To limit each request to the store, set callTimeoutMs. ${WAIT_ELSEWHERE}`,
    },
    otherwise: WAIT_ELSEWHERE,
  },
  { names: 'wait maxWait waitTime waitTimeout acquireTimeout', meant: { waitMs: WAIT }, otherwise: WAIT_ELSEWHERE },
  {
    names: 'retry retries retryCount retryLimit retryDelay retryInterval maxRetries attempts maxAttempts',
    meant: {
      retries: 'To repeat a run that fails, set retries to a number, and retryDelayMs for the pause',
      retry: 'To let a later call repeat work that fails, set retry: true',
      waitMs: 'To keep trying while the key is held, set waitMs',
    },
    otherwise: WAIT_ELSEWHERE,
  },
  {
    names: 'every interval period frequency repeat',
    meant: {
      cron: "For an interval, set cron, as in { cron: '@every 5m' }",
      everyMs: 'To run at most once in each period, set everyMs',
      pollMs: 'To choose how often the store is read, set pollMs',
      renewEveryMs: 'To choose how often leases are renewed, set renewEveryMs',
    },
    otherwise: "To run a job repeatedly, use schedule() from 'holdfast/cron'",
  },
  {
    names: 'cron cronTime cronExpression expression pattern schedule',
    meant: { cron: 'Pass the expression as cron' },
    otherwise: "To run a job repeatedly, use schedule() from 'holdfast/cron'",
  },
  {
    names: 'duration lockDuration leaseDuration leaseTime lockTtl lockTime expire expires expiry expiresIn stale',
    meant: { ttlMs: 'To choose how long a lease lasts without a renewal, set ttlMs', forMs: 'Set forMs instead' },
  },
  { names: 'maxDuration maxRuntime maxTime lockAtMostFor', meant: { maxHoldMs: HOLD } },
  { names: 'minDuration lockAtLeastFor', meant: { minHoldMs: 'Set minHoldMs instead' } },
  { names: 'tz zone', meant: { timeZone: 'Set timeZone instead' } },
  { names: 'abort abortSignal', meant: { signal: 'Set signal instead' } },
  { names: 'owner holder', meant: { label: 'To name the holder, set label' } },
  {
    names: 'max concurrency permits capacity size count',
    meant: { limit: 'Set limit instead', maxRunningJobs: 'To limit the jobs that run at once, set maxRunningJobs' },
    otherwise: 'To admit several holders, use semaphore(key, { limit })',
  },
]

const normalize = (name: string): string => name.toLowerCase().replace(/ms$/, '')

/** Returns the advice for an unknown option of a method that accepts `valid`, if it is a known guess. */
export function adviseOnGuess(name: string, valid: readonly string[]): string | undefined {
  const guess = GUESSES.find(({ names }) => names.toLowerCase().split(' ').includes(normalize(name)))
  const advice = Object.entries(guess?.meant ?? {}).flatMap(([option, text]) => (valid.includes(option) ? text : []))
  return advice.join('. ') || (valid.includes('ttlMs') ? guess?.otherwise : undefined)
}

/** The store options that messages recommend, and which a caller may therefore pass to any method. */
export const isStoreOption = (name: string): boolean =>
  /^(?:maxTtlMs|trustRestart|connectTimeoutMs|maxConnections|allowEviction|fencing|locks|schema)$/.test(name)
