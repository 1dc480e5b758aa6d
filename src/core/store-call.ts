/** Store calls other than acquiring, renewing and releasing. */

import { LeaseError, StoreUnsafeError } from '../errors.js'
import { sleep } from '../runtime/environment.js'
import { CallContext } from '../util/cancellation.js'
import { isDamagedRecord } from '../util/damaged-record.js'
import type { Dispatcher, StoreRequest } from './dispatcher.js'
import { unavailableError } from './messages.js'
import { effectOf } from './store-errors.js'
import { slowStartAdvice } from './wake-up.js'

const RETRY_DELAY_MS = 50

export interface StoreCall<T> {
  /** Completes the phrase "could not ...". */
  readonly action: string
  readonly timeoutMs: number
  /** How many times to repeat a failed call, which must be idempotent. Default 0. */
  readonly retries?: number
  /** Returns `false` once a retry would be of no use. */
  readonly mayRetry?: () => boolean
  /** Called after each request, unless it failed without any effect. */
  readonly onPossibleEffect?: (() => void) | undefined
  readonly send: (call: CallContext) => Promise<T>
}

/**
 * Calls the store and resolves with its response. A response that arrives after the timeout is ignored.
 * @throws StoreUnavailableError, StoreUnsafeError or `ERR_LEASE_BAD_RECORD`.
 */
export async function callStore<T>(dispatcher: Dispatcher, call: StoreCall<T>): Promise<T> {
  for (let retries = call.retries ?? 0; ; retries--) {
    try {
      const response = await callOnce(dispatcher, call)
      call.onPossibleEffect?.()
      return response
    } catch (error) {
      if (effectOf(error) !== 'none') call.onPossibleEffect?.()
      if (error instanceof StoreUnsafeError) throw error
      if (isDamagedRecord(error)) {
        const { message } = unavailableError(dispatcher.store, call.action, error)
        throw new LeaseError('ERR_LEASE_BAD_RECORD', message, { cause: error })
      }
      if (retries > 0) await sleep(dispatcher.clock, RETRY_DELAY_MS, { keepAlive: true })
      if (retries > 0 && call.mayRetry?.() !== false) continue
      throw unavailableError(dispatcher.store, call.action, error, slowStartAdvice(dispatcher, error, false))
    }
  }
}

function callOnce<T>(dispatcher: Dispatcher, { timeoutMs, send }: StoreCall<T>): Promise<T> {
  return new Promise((resolve, reject) => {
    const context = new CallContext(0, timeoutMs)
    const request: StoreRequest<T> = {
      keepAlive: true,
      send: () => send(context),
      onResponse: resolve,
      onError(error, { state }) {
        reject(error)
        if (state === 'unanswered') context.abort()
      },
    }
    dispatcher.submit(dispatcher.others, request, timeoutMs, dispatcher.clock.now())
  })
}
