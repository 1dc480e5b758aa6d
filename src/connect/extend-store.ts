/** Adds to a store what only its URL adapter knows. The store is changed in place, so its other members stay intact. */
import type { Store } from '../store.js'
import { StoreWarnings, type Warn } from '../util/warnings.js'

/** Runs `cleanup` once, after the store has closed. */
export function withCleanup(store: Store, cleanup: () => Promise<void>): Store {
  const close = store.close.bind(store)
  let closed: Promise<void> | undefined
  store.close = () => (closed ??= close().finally(cleanup))
  return store
}

/** Lets `source` explain a timeout before the store does. */
export function withExplanation(store: Store, source: { explainTimeout(): string | undefined } | undefined): Store {
  const explain = store.explainTimeout?.bind(store)
  if (source) store.explainTimeout = () => source.explainTimeout() ?? explain?.()
  return store
}

/** Opens a store whose warnings include those passed to `warn`. */
export async function withWarnings(open: (warn: Warn) => Store | Promise<Store>): Promise<Store> {
  const warnings = new StoreWarnings()
  const store = await open(warnings.warn)
  const subscribe = store.onWarning?.bind(store)
  store.onWarning = (listener) => {
    const subscriptions = [subscribe?.(listener), warnings.subscribe(listener)]
    return () => {
      for (const unsubscribe of subscriptions) unsubscribe?.()
    }
  }
  return store
}
