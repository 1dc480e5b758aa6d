import { isPromise, isProxy } from 'node:util/types'

/**
 * Whether the value is a native promise, or that of a library such as Bluebird, whose class has the standard functions.
 * Any other thenable, such as a query builder, can run again each time that it is awaited.
 */
export function isAnyPromise(value: unknown): value is PromiseLike<unknown> {
  try {
    if (isProxy(value) || typeof Object(value).then !== 'function') return false
    // Those of p-cancelable, which got 14 returns, only inherit from `Promise.prototype`.
    if (isPromise(value) || value instanceof Promise) return true
    const type = Object(value).constructor
    return typeof type.resolve === 'function' && typeof type.all === 'function'
  } catch {
    // It has no class, or its prototype is a strict proxy.
    return false
  }
}
