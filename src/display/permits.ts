/** Recognizes the leases that are permits of one semaphore. The first permit is the key itself. */

import type { Leases } from '../leases.js'
import { hashedKey, MAX_PREFIX_BYTES, permitKey } from '../util/derived-keys.js'
import type { Entry } from './read-write.js'

const PERMIT_SUFFIX = /(?<=.)#holdfast-permit-[1-9]\d*$/s
/** How many permits are inspected at once where they cannot be listed. */
const BLOCK = 64

/** A lease, or all permits of a semaphore that are in use. */
export interface Row {
  readonly key: string
  readonly entries: readonly Entry[]
  readonly isSemaphore: boolean
}

const prefixOf = (key: string): string => hashedKey(key, MAX_PREFIX_BYTES)
const isPermit = ({ key, slotOf }: Entry): boolean => slotOf === undefined && PERMIT_SUFFIX.test(key)

/** A semaphore of which only the first permit is held looks like a lock. */
export function groupPermits(entries: readonly Entry[]): Row[] {
  const groups = new Map<unknown, Entry[]>()
  for (const entry of entries) {
    const id = entry.slotOf ? entry : isPermit(entry) ? entry.key.replace(PERMIT_SUFFIX, '') : prefixOf(entry.key)
    const group = groups.get(id) ?? []
    groups.set(id, group)
    group.push(entry)
  }
  return [...groups].map(([id, group]) => {
    const own = group.find((entry) => !isPermit(entry))
    return { key: own?.slotOf ?? own?.key ?? String(id), entries: group, isSemaphore: group.some(isPermit) }
  })
}

/**
 * Returns the permits after the first. The store does not know the limit, and callers choose permits at random, so only
 * a listing finds them all. Where that is impossible, the search ends at the first block of free permits.
 */
export async function findPermits(leases: Leases, key: string, listsNames: boolean): Promise<Entry[]> {
  const listed = listsNames && (await listPermits(leases, key).catch(() => undefined))
  if (listed) return listed
  const found: Entry[] = []
  for (let from = 1; ; from += BLOCK) {
    const block = await Promise.all(Array.from({ length: BLOCK }, (_, i) => leases.inspect(permitKey(key, from + i))))
    if (block.every((each) => each === null)) return found
    found.push(...block.filter((each) => each !== null))
  }
}

async function listPermits(leases: Leases, key: string): Promise<Entry[]> {
  const prefix = permitKey(key, 1).slice(0, -1)
  const found: Entry[] = []
  for await (const each of leases.list(prefix)) if (/^\d+$/.test(each.key.slice(prefix.length))) found.push(each)
  return found
}
