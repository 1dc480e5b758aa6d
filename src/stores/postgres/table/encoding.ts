/** Encodes the parameters of statements. */
import { createHash } from 'node:crypto'
import type { ClaimRef, Key } from '../../../store.js'

export const toHex = (text: string) => Buffer.from(text).toString('hex')
export const fromHex = (hex: string) => Buffer.from(hex, 'hex').toString()
export const sha256 = (text: string) => createHash('sha256').update(text).digest('hex')

/** The primary key of a lease, in hexadecimal. All clients must agree on this mapping. */
export const rowId = ({ namespace, name }: Key): string => sha256(`${Buffer.byteLength(namespace)}:${namespace}${name}`)

/** The owner token is hashed, so that it appears neither in the table nor in statement logs. */
export const identify = ({ key, owner }: ClaimRef) => [rowId(key), sha256(owner)]

export type Values = readonly (string | number | bigint)[]

/** Turns rows into one comma-separated list per column. */
export const toColumns = (rows: readonly Values[]) => (rows[0] ?? []).map((_, i) => rows.map((row) => row[i]).join())
