import type { Key } from '../../store.js'
import { keyHash } from '../shared/key-hash.js'
import type { Lock } from '../sql-session/operations.js'

/**
 * Maps a key to a lock name. All clients must agree on this mapping; see `docs/internals/stores/sql-session.md`. Keys
 * are hashed because lock names are limited to 64 characters and are case-insensitive on some servers.
 */
export const lockOf = (key: Key): Lock => ({ id: `hf:${keyHash(key).slice(0, 60)}`, queueId: '' })

/**
 * The name, as an SQL expression, of a lock that each connection takes before it reads the server's uptime. Some
 * restarts preserve connections (Aurora's zero-downtime restart) but none preserves locks, so the uptime is valid for
 * as long as the connection holds this one.
 */
export const sessionLockOf = (connectionId: string): string => `CONCAT('hf-session:', ${connectionId})`
export const SESSION_LOCK = sessionLockOf('CONNECTION_ID()')

/**
 * The name of a lock that each connection takes if it is free. It shows that the database has a session client, also
 * to an account that cannot see that client's connection.
 */
export const DATABASE_LOCK = "CONCAT('hf-database:', CRC32(COALESCE(DATABASE(), '')))"

/** The fence table, in the connection's database. */
export const TABLE = 'holdfast_lease_fences'
/** The number of rows in the fence table. Token updates for keys that share a row are serialized. */
export const BUCKETS = 64
export const bucketOf = (id: string): number => Number.parseInt(id.slice(-2), 16) % BUCKETS
