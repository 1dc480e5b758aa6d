/** How each member of a store crosses the thread boundary. The type checker rejects a missing or wrong entry. */
import type { CallOptions, Store } from '../store.js'

/**
 * Members that need code of their own. Two synchronous ones are left out: only the CLI uses `carrier`, and
 * `explainTimeout` only adds to a message. `connect.ts` derives `plainKeyOf` from the URL.
 */
type Special = 'watch' | 'onWarning' | 'close' | 'carrier' | 'explainTimeout' | 'plainKeyOf'

type Callable = (...args: never[]) => unknown

/** Functions cannot be sent to another thread. */
type IsData<T> = T extends Callable
  ? false
  : T extends readonly (infer Item)[]
    ? IsData<Item>
    : T extends object
      ? IsData<T[keyof T]>
      : true

type KindOfMethod<Arguments, Result> = Arguments extends [...infer Data, CallOptions]
  ? false extends IsData<Data[number]>
    ? never
    : Result extends Promise<unknown>
      ? 'call'
      : Result extends AsyncIterable<unknown>
        ? 'iterate'
        : never
  : never

type KindOf<T> = [T] extends [(...args: infer Arguments) => infer Result]
  ? KindOfMethod<Arguments, Result>
  : false extends IsData<T>
    ? never
    : 'data'

export const MEMBERS: {
  readonly [Name in keyof Store]-?: Name extends Special ? Name : KindOf<NonNullable<Store[Name]>>
} = {
  name: 'data',
  location: 'data',
  traits: 'data',
  tuning: 'data',
  ttlAdvice: 'data',
  acquire: 'call',
  renew: 'call',
  release: 'call',
  inspect: 'call',
  list: 'iterate',
  revoke: 'call',
  revokeGrant: 'call',
  watch: 'watch',
  readRecord: 'call',
  writeRecord: 'call',
  peekRecord: 'call',
  listRecords: 'iterate',
  detach: 'call',
  adopt: 'call',
  probe: 'call',
  carrier: 'carrier',
  explainTimeout: 'explainTimeout',
  plainKeyOf: 'plainKeyOf',
  onWarning: 'onWarning',
  close: 'close',
}

const namesOf = (...kinds: readonly string[]): readonly (keyof Store)[] =>
  (Object.keys(MEMBERS) as (keyof Store)[]).filter((name) => kinds.includes(MEMBERS[name]))

export const DATA_MEMBERS = namesOf('data')
export const FORWARDED_METHODS = namesOf('call', 'iterate', 'watch')
