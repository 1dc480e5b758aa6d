/** Builds Redis key and channel names. They are part of the stored format, which all versions must agree on. */
import type { Key } from '../../store.js'

/**
 * Escapes reversibly while keeping names readable. Braces are escaped so that a name cannot select a hash slot. Colons
 * are escaped only in the namespace, so that the first colon ends it (B017, B159, B184).
 */
const escapeName = (text: string): string => text.replace(/[%{}]/g, percentEncode)
const escapeNamespace = (text: string): string => text.replace(/[%{}:]/g, percentEncode)
const percentEncode = (character: string): string =>
  `%${character.charCodeAt(0).toString(16).toUpperCase().padStart(2, '0')}`
const percentDecode = (text: string): string =>
  text.replace(/%([0-9A-F]{2})/g, (_, hex) => String.fromCharCode(Number.parseInt(hex, 16)))
const SPECIAL = /[%{}]/
const PLAIN_OWNER = /^[\w-]+$/

let lastNamespace = { text: '', escaped: ':' }

/** Returns the escaped `<namespace>:<name>`. */
export function keyPath({ namespace, name }: Key): string {
  if (namespace !== lastNamespace.text) lastNamespace = { text: namespace, escaped: `${escapeNamespace(namespace)}:` }
  return lastNamespace.escaped + (SPECIAL.test(name) ? escapeName(name) : name)
}

export interface Counter {
  readonly value: string
  readonly durableSince: string
}

export const escapeGlob = (text: string): string => text.replace(/[\\*?[\]]/g, '\\$&')

/** The tag of the `hashTag` option. The tags of Cluster buckets are numbers. */
export const SINGLE_TAG = 'leases'

/** Selects the leases whose names start with `text`, or the records whose names contain it. */
export interface KeySearch {
  readonly kind: 'lease' | 'record'
  readonly namespace: string
  readonly text: string
}

export class KeySpace {
  /** The keys of the fence counter and of the persistence marker (the `run_id` since which the server is durable). */
  readonly counter: Counter
  /** The key that records restarts if scripts cannot check the `run_id`. */
  readonly incarnation: string
  /** The key that records when a promotion of the server was first noticed. */
  readonly promotion: string
  /** The key that records the longest wait after a promotion that a lease has needed. */
  readonly longestWait: string
  /** The key that lists the settings of recent clients. */
  readonly clients: string
  /** The channel for revocations. The payload is the lease key. */
  readonly revoked: string
  /** The keys that belong to a lease consist of these prefixes and its `keyPath`. */
  readonly prefixes: { readonly lease: string; readonly queue: string; readonly record: string }
  readonly #handoverPrefix: string

  /** `tag` is a hash tag, which puts all keys of a script into one slot. */
  constructor(prefix: string, tag?: string) {
    const base = tag === undefined ? prefix : `${prefix}:{${tag}}`
    this.counter = { value: `${base}:fence`, durableSince: `${base}:born` }
    this.incarnation = `${base}:incarnation`
    this.promotion = `${base}:promotion`
    this.longestWait = `${base}:wait`
    this.clients = `${base}:clients`
    this.revoked = `${prefix}:revoked`
    this.prefixes = { lease: `${base}:lease:`, queue: `${base}:line:`, record: `${base}:record:` }
    this.#handoverPrefix = `${base}:turns:`
  }

  /** Returns the channel that notifies one store's queued waiters. The payload is the waiter's owner token. */
  handoverChannel(storeId: string): string {
    return `${this.#handoverPrefix}${storeId}`
  }

  /** Returns the key of a lease. The same name is the channel that notifies waiters that are not queued. */
  lease(key: Key): string {
    return this.prefixes.lease + keyPath(key)
  }

  /** Returns the SCAN pattern for a search. */
  pattern({ kind, namespace, text }: KeySearch): string {
    const start = escapeGlob(this.prefixes[kind] + keyPath({ namespace, name: '' }))
    return `${start}${kind === 'record' && text ? '*' : ''}${escapeGlob(escapeName(text))}*`
  }

  /** Like `pattern`, but matches every bucket of a Cluster. Here `prefix` is the store's key prefix. */
  static clusterPattern(prefix: string, search: KeySearch): string {
    return new KeySpace(prefix, '').pattern(search).replace('{}', '{*}')
  }

  /** Extracts the name from a key that a search has found. */
  decodeName({ kind, namespace }: KeySearch, key: string): string {
    return percentDecode(key.slice((this.prefixes[kind] + keyPath({ namespace, name: '' })).length))
  }
}

/** Encodes an owner token without spaces. The result is never a lone `%`, which denotes a tombstone. */
export const encodeOwner = (owner: string): string => (PLAIN_OWNER.test(owner) ? owner : encodeURIComponent(owner))

/** Encodes a label. As the last field it may contain spaces, but not the newline that separates replies. */
export const encodeLabel = (label: string | undefined): string =>
  label === undefined ? '-' : `=${/[%\n]/.test(label) ? label.replace(/[%\n]/g, percentEncode) : label}`
export const decodeLabel = (field: string): string | undefined =>
  field.startsWith('=') ? percentDecode(field.slice(1)) : undefined

/** Whether a channel uses sharded Pub/Sub. Only the channels of Cluster buckets do. */
export const isSharded = (channel: string): boolean => /\{\d/.test(channel)
