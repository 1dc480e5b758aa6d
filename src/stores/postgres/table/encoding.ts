/** Encodes the parameters of statements. */

import type { ClaimRef } from '../../../store.js'
import { keyHash, sha256 } from '../../shared/key-hash.js'

export const toHex = (text: string) => Buffer.from(text).toString('hex')
export const fromHex = (hex: string) => Buffer.from(hex, 'hex').toString()

/** The values of records are most of a job's traffic, so they travel in a shorter encoding. */
export const toBase64 = (text: string) => Buffer.from(text).toString('base64')
export const fromBase64 = (base64: string) => Buffer.from(base64, 'base64').toString()
/** The SQL for a record's value. The server would break it into lines, and JSON needs two bytes for each break. */
export const VALUE_AS_BASE64 = "replace(encode(value, 'base64'), chr(10), '')"

/** The primary key of a lease, in hexadecimal. All clients must agree on this mapping. */
export const rowId = keyHash

/** The owner token is hashed, so that it appears neither in the table nor in statement logs. */
export const identify = ({ key, owner }: ClaimRef) => [rowId(key), sha256(owner)]

export type Values = readonly (string | number | bigint)[]

/** Turns rows into one comma-separated list per column. */
export const toColumns = (rows: readonly Values[]) => (rows[0] ?? []).map((_, i) => rows.map((row) => row[i]).join())
