/** Encodes and decodes the JSON value of an entry. See docs/internals/stores/etcd.md. */
import { StoreError } from '../../errors.js'
import type { Entry } from './client/messages.js'

/** `waiting` is a queue entry. `kept` is a tombstone, which blocks the key without a holder. */
export type State = 'waiting' | 'held' | 'revoked' | 'kept'

/** The property names are stored in etcd and must not change. */
export interface LeaseRecord {
  readonly state: State
  readonly owner: string
  readonly label?: string | undefined
  /** The writer's wall-clock time in milliseconds, for display only. */
  readonly since: number
  /** The offset that is added to the grant's revision to obtain the fencing token. */
  readonly ahead: bigint
  /** The explicit fencing token. Set if the entry was rewritten after the grant, which changes its revision. */
  readonly fence?: bigint
}

const STATES: readonly string[] = ['waiting', 'held', 'revoked', 'kept'] satisfies State[]

export const encodeRecord = ({ ahead, fence, ...record }: LeaseRecord): string =>
  JSON.stringify({
    ...record,
    ...(ahead > 0n && { ahead: `${ahead}` }),
    ...(fence !== undefined && { fence: `${fence}` }),
  })

/**
 * Parses an entry's value.
 * @throws StoreError if the value is not recognized. It may be another program's, so it is never overwritten. The
 * effect is `unknown` because the caller may already have queued behind it.
 */
export function decodeRecord({ key, value }: Entry): LeaseRecord {
  try {
    const { state, owner, label, since, ahead = '0', fence } = JSON.parse(value)
    if (STATES.includes(state) && typeof owner === 'string' && typeof since === 'number') {
      const named = typeof label === 'string' ? { label } : {}
      return {
        state,
        owner,
        ...named,
        since,
        ahead: BigInt(ahead),
        ...(fence !== undefined && { fence: BigInt(fence) }),
      }
    }
  } catch {
    // Reported below.
  }
  throw new StoreError(
    `etcd key ${JSON.stringify(key)} does not contain a lease record that this version can read; ` +
      'it was left unchanged: find out what wrote it, then delete it with etcdctl del',
    'unknown',
  )
}

/** Returns whether the entry holds a lease record that this version can read. */
export function isLease(entry: Entry): boolean {
  try {
    return decodeRecord(entry) !== null
  } catch {
    return false
  }
}

/** Returns an entry's fencing token. Tokens increase because revisions increase and the offset never decreases. */
export const fenceOf = (entry: Entry, { fence, ahead }: LeaseRecord): bigint => fence ?? entry.modified + ahead
