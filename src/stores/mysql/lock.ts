import { createHash } from 'node:crypto'
import type { Key } from '../../store.js'
import type { Lock } from '../sql-session/lock.js'

/**
 * The name by which the server knows a key: part of the wire format, for other clients. `hf:` and 60 hex digits of SHA-256(`length:namespace` + `name`). The server
 * takes 64 characters, and some servers take `A` for `a`.
 */
export function lockOf({ namespace, name }: Key): Lock {
  const hash = createHash('sha256')
    .update(`${Buffer.byteLength(namespace)}:${namespace}${name}`)
    .digest('hex')
  return { id: `hf:${hash.slice(0, 60)}`, line: '' }
}

/**
 * The name, as an SQL expression, of a lock that each connection takes before it reads the server's uptime. Some
 * restarts preserve connections (Aurora's zero-downtime restart) but none preserves locks, so the uptime is valid for
 * as long as the connection holds this one.
 */
export const SESSION_LOCK = "CONCAT('hf-session:', CONNECTION_ID())"

/** Where fences are kept, in the connection's database. */
export const TABLE = 'holdfast_lease_fences'
/** For how many numbers there is a row: keys that share one wait for each other while their fences are written. */
export const BUCKETS = 64
export const bucketOf = (id: string): number => Number.parseInt(id.slice(-2), 16) % BUCKETS
