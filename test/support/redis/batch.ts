import type { Store } from '../../../src/store.js'

/** Keeps a Redis store's connection busy, so that the first request of `send` is not sent alone. */
export function inOneBatch<T>(store: Store, send: () => T): T {
  void store.inspect({ namespace: 'n', name: 'busy' }, { signal: new AbortController().signal })
  return send()
}
