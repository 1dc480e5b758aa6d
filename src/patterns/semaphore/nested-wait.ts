/**
 * Warns when work that holds a permit waits for another permit of the same semaphore. If every holder does that, none
 * of them can ever go on. A long wait of any other caller is normal, and causes no warning.
 */
import { AsyncLocalStorage } from 'node:async_hooks'
import type { PatternHost } from '../../core/host.js'
import type { AcquireRequest } from '../../core/options.js'
import type { RunnableLease } from '../../core/run.js'
import { formatMs } from '../../util/message-style.js'

interface Holder {
  readonly host: PatternHost
  readonly key: string
  /**
   * The lease on the holder's permits. It is unset when the work ends, because a timer or socket that the work has
   * created keeps this object alive, and would otherwise keep the lease in memory too.
   */
  lease: RunnableLease | undefined
}

/** The permit holders from whose work the current code was called. Nested `run()` calls add one holder each. */
const context = new AsyncLocalStorage<readonly Holder[]>()

const isHolding = ({ lease }: Holder): boolean => (lease?.remainingMs() ?? 0) > 0

/**
 * Calls `run`, and records in its async context that it holds permits of the semaphore `key`. If the work later waits
 * for the same semaphore, `watchNestedWait` finds that record.
 */
export async function runAsHolder<T>(
  host: PatternHost,
  key: string,
  lease: RunnableLease,
  run: () => Promise<T>,
): Promise<T> {
  const holder: Holder = { host, key, lease }
  try {
    return await context.run([...(context.getStore()?.filter(isHolding) ?? []), holder], run)
  } finally {
    holder.lease = undefined
  }
}

/**
 * Returns the result of `wait`, a caller's wait for permits. If the caller is work that already holds a permit of the
 * same semaphore, and the wait lasts longer than a TTL, it warns of a possible deadlock.
 */
export function watchNestedWait<T>(
  host: PatternHost,
  key: string,
  { options }: AcquireRequest,
  wait: Promise<T>,
): Promise<T> {
  const holders = context.getStore()?.filter((holder) => holder.host === host && holder.key === key)
  if (!holders?.some(isHolding)) return wait
  const timer = options.environment.clock.timer(options.ttlMs, () => {
    if (holders.some(isHolding)) options.warn('HOLDFAST_SELF_DEADLOCK', describeWait(key, options.ttlMs), 'permits')
  })
  return wait.finally(() => timer.cancel())
}

const describeWait = (key: string, waitedMs: number): string =>
  `Possible self-deadlock: work that holds a permit of the semaphore ${JSON.stringify(key)} has waited ` +
  `${formatMs(waitedMs)} for another of its own permits. If all holders wait like this, none can finish. Pass the ` +
  'permit down to the nested call, or give that call a separate semaphore.'
