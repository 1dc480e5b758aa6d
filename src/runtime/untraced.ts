/**
 * Keeps a store's own requests out of OpenTelemetry. They belong to no caller, so an instrumented driver would start a
 * trace for each one. Stores call their drivers through `untraced()`.
 */

interface Context {
  getValue(key: symbol): unknown
  setValue(key: symbol, value: unknown): Context
  deleteValue(key: symbol): Context
}

/** The `context` of `@opentelemetry/api`, or the context manager behind it. */
export interface ContextApi {
  active(): unknown
  with<T>(context: unknown, work: () => T): T
}

/** The key that `suppressTracing()` of `@opentelemetry/core` sets. */
const SUPPRESS_TRACING = Symbol.for('OpenTelemetry SDK Context Key SUPPRESS_TRACING')

/** The list is global, because a store and `openTelemetry()` can come from different copies of the package. */
const SUPPRESSORS: unique symbol = Symbol.for('holdfast.suppressors')
const shared = globalThis as { [SUPPRESSORS]?: readonly { readonly api: ContextApi }[] }

/** Applies to every store of this thread, until the returned function is called. */
export function suppressStoreTraces(api: ContextApi): () => void {
  const entry = { api }
  shared[SUPPRESSORS] = [...(shared[SUPPRESSORS] ?? []), entry]
  return () => {
    shared[SUPPRESSORS] = shared[SUPPRESSORS]?.filter((each) => each !== entry) ?? []
  }
}

/** Returns the context manager of an SDK that was preloaded, as through `NODE_OPTIONS`. */
export const preloadedContextApi = (): ContextApi | undefined =>
  Reflect.get(globalThis, Symbol.for('opentelemetry.js.api.1'))?.context

/** Calls a driver. If the result is a promise, tracing is suppressed until it settles. */
export function untraced<T>(send: () => T): T {
  const api = shared[SUPPRESSORS]?.[0]?.api
  if (!api) return send()
  const request = { isPending: true }
  const end = (): void => {
    request.isPending = false
  }
  return api.with(suppressedDuring(request, api.active() as Context), () => {
    let result: T | undefined
    try {
      result = send()
      // The query objects of some drivers start only when they are awaited, and must be awaited only once.
      if (isThenable(result)) result = Promise.resolve(result) as T
      return result
    } finally {
      if (result instanceof Promise) result.then(end, end)
      else end()
    }
  })
}

const isThenable = (value: unknown): boolean => typeof (value as PromiseLike<unknown> | null)?.then === 'function'

/**
 * A socket keeps the context in which it was opened, and a pool later lends it to the application, whose callbacks then
 * run in that context. The suppression must therefore end with the request. For the same reason, the result has every
 * other member of the context, because an agent such as New Relic's calls methods of its own on it.
 */
function suppressedDuring(request: { readonly isPending: boolean }, context: Context): Context {
  const replaced: Context = {
    getValue: (key) => (key === SUPPRESS_TRACING && request.isPending) || context.getValue(key),
    setValue: (key, value) => suppressedDuring(request, context.setValue(key, value)),
    deleteValue: (key) => suppressedDuring(request, context.deleteValue(key)),
  }
  // Private fields need the context itself as `this`. It cannot be the proxy's target, because it may be frozen.
  return new Proxy(Object.create(context), {
    get(_, name) {
      if (Object.hasOwn(replaced, name)) return Reflect.get(replaced, name)
      const value = Reflect.get(context, name)
      return typeof value === 'function' && name !== 'constructor' ? value.bind(context) : value
    },
    set: (_, name, value) => Reflect.set(context, name, value),
  })
}
