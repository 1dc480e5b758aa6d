/** Where entries are in a table, as described in `docs/internals/stores/cas.md`. */
import type { Key } from '../../store.js'
import * as check from '../../util/validate.js'
import { keyHash, sha256 } from '../shared/key-hash.js'

/** The names of the table's attributes. */
export interface Layout {
  readonly partitionKey: string
  readonly sortKey: string | undefined
  readonly ttlAttribute: string
}

/** Separates the store's items from others in the table. */
export const PREFIX = 'holdfast#'
/** The length of a partition key in a table without a sort key. */
export const ID_LENGTH = PREFIX.length + 64
/** With a sort key, a namespace has this many partition keys. Each takes 1,000 writes a second, and a query to list. */
const PARTITIONS = 4

/** @throws RangeError if two attributes would have one name. */
export function toLayout(given: { readonly [Name in keyof Layout]?: string | undefined }): Layout {
  const { partitionKey = 'id', sortKey, ttlAttribute = 'deleteAfter' } = given
  const taken = new Map(['version', 'value'].map((name) => [name, "an attribute of holdfast's items"]))
  for (const [option, name] of Object.entries({ partitionKey, sortKey, ttlAttribute })) {
    if (name === undefined) continue
    check.text(option, name, 255)
    if (taken.has(name))
      throw new RangeError(`${option} cannot be ${JSON.stringify(name)}, which is ${taken.get(name)}`)
    taken.set(name, `the ${option}`)
  }
  return { partitionKey, sortKey, ttlAttribute }
}

export const partitionsOf = (namespace: string): string[] =>
  Array.from({ length: PARTITIONS }, (_, index) => `${PREFIX}${sha256(namespace)}#${index}`)

export function primaryKey({ partitionKey, sortKey }: Layout, key: Key): object {
  const hash = keyHash(key)
  const id = { S: PREFIX + hash }
  if (sortKey === undefined) return { [partitionKey]: id }
  const index = Number.parseInt(hash.charAt(0), 16) % PARTITIONS
  return { [partitionKey]: { S: partitionsOf(key.namespace)[index] }, [sortKey]: id }
}
