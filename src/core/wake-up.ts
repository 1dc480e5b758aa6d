/**
 * Waits for a store that is slow to accept its first connection, such as a serverless database that has been paused.
 * Only probes are sent meanwhile, so no TTL is running and no call is repeated.
 */

import { type Clock, sleep } from '../runtime/environment.js'
import type { Probe, Store } from '../store.js'
import { CallContext, type LazyAbortController } from '../util/cancellation.js'
import { errorMessage } from '../util/error-message.js'
import { optionName } from '../util/message-style.js'
import { type Silence, silenceOf, slowLoginAdvice } from '../util/timeout-error.js'
import { CallTimeoutError } from './store-errors.js'

/** A store that this process has not used for this long may have gone to sleep. */
export const IDLE_MS = 60_000
const RETRY_PAUSE_MS = 100

/** The timeouts of some drivers, such as `pg`, and of custom stores have neither a type nor a code. */
const FOREIGN_TIMEOUT = /no response|did not respond|timed out|ETIMEDOUT|connection timeout|timeout exceeded/

export const classifySilence = (error: unknown): Silence | undefined =>
  silenceOf(error) ?? (FOREIGN_TIMEOUT.test(errorMessage(error)) ? 'unexplained' : undefined)

/** Says how to give a store more time to log in, or to wake up if it has never responded. */
export function slowStartAdvice(
  { store, wasReached }: { readonly store: Store; readonly wasReached: boolean },
  error: unknown,
  canWait: boolean,
): string {
  const { option, ms } = store.tuning?.connectTimeout ?? {}
  if (store.traits.scope !== 'network' || classifySilence(error) !== 'unexplained') return ''
  const login = error instanceof CallTimeoutError && error.ms !== ms ? slowLoginAdvice() : ''
  if (wasReached) return login
  const wait = canWait && `set ${optionName('waitForStore')} and ${optionName('waitMs')}`
  const remedy = option ? `${ms === undefined ? 'set' : 'raise'} the store's ${optionName(option)}` : wait
  return remedy ? `${login}; if the server needs time to wake up, ${remedy}` : login
}

interface Limits {
  readonly limitMs: number
  readonly callTimeoutMs: number
  timeoutError(): Error
}

interface Outcome {
  /** Set if the store stayed silent for `limitMs`. Any other failure is left for the calls to meet. */
  error?: unknown
  /** Whether some of the store's shards are still silent. */
  isPartial?: boolean
}

/** Aborts `ended` when it is done, and stops if the caller does. */
export async function wakeUp(
  store: Store,
  clock: Clock,
  { limitMs, callTimeoutMs, timeoutError }: Limits,
  ended: LazyAbortController,
): Promise<Outcome> {
  let lastError: unknown
  const outcome: Outcome = {}
  const onReply = (probe: Probe | undefined) => {
    outcome.isPartial = probe?.partial === true
    ended.abort()
  }
  const giveUp = () => {
    outcome.error = lastError ?? timeoutError()
    ended.abort()
  }
  const limit = clock.timer(limitMs, giveUp, { afterIo: true })
  // A probe may be stuck on a dead connection, so each has a timeout too.
  for (let timeoutMs = callTimeoutMs; !ended.aborted; timeoutMs = Math.min(2 * timeoutMs, limitMs)) {
    const call = Object.assign(new CallContext(0, timeoutMs), { brief: true })
    const cancel = () => call.abort()
    const onError = (error: unknown) => {
      if (call.aborted) return
      lastError = error
      if (classifySilence(error)) cancel()
      else ended.abort()
    }
    ended.addEventListener('abort', cancel)
    new Promise<Probe>((resolve) => resolve(store.probe(call))).then(onReply, onError)
    await sleep(clock, timeoutMs, { signal: call })
    ended.removeEventListener('abort', cancel)
    cancel()
    await sleep(clock, RETRY_PAUSE_MS, { signal: ended })
  }
  limit.cancel()
  return outcome
}
