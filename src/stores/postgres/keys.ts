import type { Key } from '../../store.js'
import { keyHash, sha256 } from '../shared/key-hash.js'
import type { Lock } from '../sql-session/operations.js'

/**
 * Maps a key to advisory lock numbers. All clients must agree on this mapping; see
 * `docs/internals/stores/sql-session.md`. A hash collision causes needless contention, never two holders.
 *
 * `id` is an even, signed 64-bit number; waiters hold `id | 1` in shared mode. `queueId` has 31 bits and is the first
 * half of each queue entry's two-part lock.
 */
export function lockOf(key: Key): Lock {
  const hash = Buffer.from(keyHash(key), 'hex')
  return { id: String(hash.readBigInt64BE() & ~1n), queueId: String(hash.readUInt32BE(8) & 0x7fff_ffff) }
}

/** A shared lock by which holdfast sessions find each other. It is odd, so it cannot belong to a lease. */
export const SESSIONS = String(Buffer.from(sha256('holdfast sessions'), 'hex').readBigInt64BE() | 1n)

/** A shared lock of the sessions whose commits wait until the standby has applied them. */
export const APPLY_SESSIONS = String(Buffer.from(sha256('holdfast remote_apply'), 'hex').readBigInt64BE() | 1n)
