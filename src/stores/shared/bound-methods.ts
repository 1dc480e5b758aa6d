import type { Store } from '../../store.js'

type Method = 'acquire' | 'renew' | 'release' | 'adopt' | 'inspect' | 'revoke' | 'revokeGrant'
type RecordMethod = 'readRecord' | 'writeRecord' | 'peekRecord'

const ALWAYS_BOUND = ['acquire', 'release', 'readRecord', 'writeRecord', 'peekRecord'] as const

/**
 * A program's wrapper may call these methods without their object, or look for them on the prototype. Both must keep
 * working, so a store declares ordinary methods, and its factory adds bound copies.
 */
export function withBoundMethods<S extends Store>(store: S, others: readonly Method[] = []): S {
  const methods = store as Partial<Record<Method | RecordMethod, (...args: never[]) => unknown>>
  for (const name of [...ALWAYS_BOUND, ...others]) Object.assign(store, { [name]: methods[name]?.bind(store) })
  return store
}
