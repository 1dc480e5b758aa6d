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
    const group = groups.getOrInsert(id, [])
    group.push(entry)
  }
  return [...groups].map(([id, group]) => {
    const own = group.find((entry) => !isPermit(entry))
    return { key: own?.slotOf ?? own?.key ?? String(id), entries: group, isSemaphore: group.some(isPermit) }
  })
}

/**
 * Returns the permits after the first. The store does not know the limit, and callers choose permits at random, so the
 * search can miss some, because it ends at the first block of free ones. `listed` adds those, and may be out of date.
 */
export async function findPermits(
  leases: Leases,
  key: string,
  listed?: Promise<readonly Entry[] | undefined>,
): Promise<Entry[]> {
  const inspect = async (keys: readonly string[]) =>
    (await Promise.all(keys.map((each) => leases.inspect(each)))).filter((each) => each !== null)
  const found: Entry[] = []
  let next = 1
  for (let before = -1; found.length > before; next += BLOCK) {
    before = found.length
    found.push(...(await inspect(Array.from({ length: BLOCK }, (_, i) => permitKey(key, next + i)))))
  }
  const prefix = permitKey(key, 1).slice(0, -1)
  const isBeyond = (each: Entry) => each.key.startsWith(prefix) && Number(each.key.slice(prefix.length)) >= next
  return found.concat(await inspect((await listed)?.filter(isBeyond).map((each) => each.key) ?? []))
}
