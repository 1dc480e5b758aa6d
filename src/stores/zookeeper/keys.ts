/** Paths and data of znodes: `root/namespace/name/owner-sequence`. See docs/internals/stores/zookeeper.md. */

import type { Key } from '../../store.js'
import { sha256 } from '../shared/key-hash.js'

/** Percent-encodes a path segment. ZooKeeper forbids slashes, `.`, `..`, control characters and some others. */
export function encode(text: string): string {
  if (text === '') return '%'
  if (/^\.+$/.test(text)) return text.replaceAll('.', '%2E')
  return encodeURIComponent(text).replace(/[!'()*~]/g, (sign) => `%${sign.charCodeAt(0).toString(16).toUpperCase()}`)
}

/** Reverses `encode`. Returns `null` for a name that `encode` cannot have produced. */
export function decode(name: string): string | null {
  if (name === '%') return ''
  try {
    const text = decodeURIComponent(name)
    return encode(text) === name ? text : null
  } catch {
    return null
  }
}

export const keyPath = (root: string, { namespace, name }: Key): string =>
  `${root}/${encode(namespace)}/${encode(name)}`

/** `encode` escapes `@`, so no namespace has a name with this prefix. */
export const RECORDS_PREFIX = '@records:'

export const recordsPath = (root: string, namespace: string): string => `${root}/${RECORDS_PREFIX}${encode(namespace)}`

/** Returns the parent of a key's record. Keys are spread over 256 buckets, because children cannot be read in pages. */
export const recordPath = (root: string, { namespace, name }: Key): string =>
  `${recordsPath(root, namespace)}/${sha256(name).slice(0, 2)}/${encode(name)}`

/** Hashes an owner token for use in a znode name. Other clients can read the name, and the token is secret. */
export const hashOwner = (owner: string): string => sha256(owner).slice(0, 32)

const ENTRY_NAME = /^[0-9a-f]{32}-(-?\d+)$/

/** Filters out children that are not queue entries, such as znodes created by other programs. */
export const filterEntries = (names: readonly string[]): string[] => names.filter((name) => ENTRY_NAME.test(name))

/** Returns the sequence number that the server appended to a name. */
export const sequenceNumber = (name: string): number => Number(ENTRY_NAME.exec(name)?.[1])

/**
 * Returns whether a 32-bit sequence number is near or past overflow, and so unusable for ordering (B179). After the
 * maximum, ZooKeeper 3.8 repeats it, or goes negative and then returns to it.
 */
export const isOverflowing = (number: number): boolean => number < 0 || number > 2 ** 31 - 2 ** 20

/** A znode's data is one of these prefixes followed by the label, in plain text so that any tool can show it. */
const STATES = { held: 'lease ', revoked: 'revoked ' } as const

export const encodeData = (label: string, isRevoked = false): Buffer =>
  Buffer.from((isRevoked ? STATES.revoked : STATES.held) + label)

export function decodeData(data: Buffer): { readonly label: string; readonly isRevoked: boolean } {
  const text = data.toString()
  const isRevoked = text.startsWith(STATES.revoked)
  return { label: text.slice((isRevoked ? STATES.revoked : STATES.held).length), isRevoked }
}
