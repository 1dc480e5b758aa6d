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
  const subscription = new HintSubscription()
  subscription.start(store, ref, onHint, onSettled)
  return subscription
}

/** A watch that can be closed before the store has finished subscribing. */
class HintSubscription implements Watch {
  readonly #call = new CallContext()
  #inner: Watch | undefined

  start(
    store: Store,
    ref: ClaimRef | HeldRef,
    onHint: () => void,
    onSettled: ((watch: Watch | null) => void) | undefined,
  ): void {
    const call = this.#call
    const hint = () => call.aborted || onHint()
    callInRootContext(() => store.watch?.(ref, hint, call) ?? Promise.reject()).then(
      (watch) => {
        if (call.aborted) return closeQuietly(watch)
        this.#inner = watch
        onSettled?.(watch)
      },
      () => call.aborted || onSettled?.(null),
    )
  }

  close(): void {
    this.#call.abort()
    closeQuietly(this.#inner)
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
