import { inRootContext } from '../runtime/async-context.js'
import type { ClaimRef, HeldRef, Store, Watch } from '../store.js'
import { CallContext } from '../util/cancellation.js'

/**
 * Subscribes to hints without waiting for the subscription. `onSettled` receives the store's watch once it is active,
 * or `null` if subscribing failed, in which case the caller relies on polling. Returns `undefined` if the store does
 * not support hints.
 */
export function subscribeToHints(
  store: Store,
  ref: ClaimRef | HeldRef,
  onHint: () => void,
  onSettled?: (watch: Watch | null) => void,
): Watch | undefined {
  if (!store.watch) return undefined
  const subscription = new HintSubscription(onHint)
  subscription.start(store, ref, onSettled)
  return subscription
}

/** A watch that can be closed before the store has finished subscribing. */
class HintSubscription implements Watch {
  /** Present until the store has subscribed. Every held lease has a watch, so an active one retains little. */
  #call: CallContext | undefined
  /** Cleared on close. */
  #onHint: (() => void) | undefined
  #inner: Watch | undefined

  constructor(onHint: () => void) {
    this.#onHint = onHint
  }

  start(store: Store, ref: ClaimRef | HeldRef, onSettled: ((watch: Watch | null) => void) | undefined): void {
    const call = new CallContext()
    this.#call = call
    // Unlike a closure, a bound method does not retain the variables of this function.
    callInRootContext(() => store.watch?.(ref, this.#hint.bind(this), call) ?? Promise.reject()).then(
      (watch) => {
        if (call.aborted) return closeQuietly(watch)
        this.#call = undefined
        this.#inner = watch
        onSettled?.(watch)
      },
      () => call.aborted || onSettled?.(null),
    )
  }

  close(): void {
    this.#onHint = undefined
    this.#call?.abort()
    closeQuietly(this.#inner)
  }

  #hint(): void {
    this.#onHint?.()
  }
}

function closeQuietly(watch: Watch | undefined): void {
  try {
    if (watch) inRootContext(() => watch.close())
  } catch {
    // The failure must not interrupt an acquisition or release. Further hints from this watch are ignored.
  }
}

/** Calls a store outside the caller's async context, and turns a synchronous throw into a rejection. */
function callInRootContext<T>(operation: () => Promise<T>): Promise<T> {
  try {
    return Promise.resolve(inRootContext(operation))
  } catch (error) {
    return Promise.reject(error)
  }
}
