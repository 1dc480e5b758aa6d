import { createHash } from 'node:crypto'
import type { Key } from '../../store.js'
import type { Lock } from '../sql-session/lock.js'

/**
 * The numbers by which the server knows a key: part of the wire format, for other clients and for `pg_locks`.
 *
 * Locks have 64-bit names. That of a lease is the first 8 bytes of SHA-256(`length:namespace` + `name`), with the last bit 0; the same
 * with 1 is held by everybody who stands in line for it. A collision is contention for no reason, never two holders.
 *
 * `id`: signed 64 bits, even. `line`: the first half of the names of places in line, which are two numbers of 32 bits; from 0 to 2^31 - 1.
 */
export function lockOf({ namespace, name }: Key): Lock {
  const hash = createHash('sha256')
    .update(`${Buffer.byteLength(namespace)}:${namespace}${name}`)
    .digest()
  return { id: String(hash.readBigInt64BE() & ~1n), line: String(hash.readUInt32BE(8) & 0x7fff_ffff) }
}

/** Held, shared, by every session of a store: by that they find each other. Odd, so it is no lease. */
export const SESSIONS = String(createHash('sha256').update('holdfast sessions').digest().readBigInt64BE() | 1n)
