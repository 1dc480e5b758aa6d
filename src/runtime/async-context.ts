import { AsyncResource } from 'node:async_hooks'

/** Node.js cannot create an empty async context, so this captures the one in which the package was loaded. */
const root = new AsyncResource('HoldfastRoot')

/**
 * Runs `operation` outside the caller's `AsyncLocalStorage` context. Sockets, timers and promises keep the context in
 * which they were created; those that outlive a request must not retain its data or expose it to other requests.
 */
export const inRootContext: <T, This = void, Args extends unknown[] = []>(
  operation: (this: This, ...args: Args) => T,
  thisArg?: This,
  ...args: Args
) => T = root.runInAsyncScope.bind(root)
