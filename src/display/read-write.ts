/** Recognizes the leases that make up a read-write lock, so that `ls` and `show` can present them as one. */
import type { Leases } from '../leases.js'
import { parseSlotKey, SLOTS, slotKeys, slotPrefix, WRITER_SLOT } from '../patterns/shared-keys.js'
import { systemEnvironment } from '../runtime/environment.js'
import type { Holding } from '../store.js'

/** A stored lease, and its role if it belongs to a read-write lock. */
export interface Entry extends Holding {
  /** `write-pending` is a writer that waits for readers. */
  readonly mode?: 'read' | 'write' | 'write-pending'
  /** For a slot: the key of its lock, or the hash of a long key. */
  readonly slotOf?: string
}

/** Marks readers and writers, and omits the slots of every writer that is listed itself. */
export function groupSlots(holdings: readonly Holding[]): Entry[] {
  const slots = new Map<string, Holding[]>()
  for (const holding of holdings) {
    const prefix = parseSlotKey(holding.key)
    if (prefix !== null) slots.getOrInsert(prefix, []).push(holding)
  }
  if (slots.size === 0) return [...holdings]
  const keys = new Map(holdings.map(({ key }) => [slotPrefix(key), key]))
  // Where labels are not stored, a writer is recognized by holding the key while no slot is free.
  const isWriters = ({ label }: Holding, prefix: string) =>
    label === WRITER_SLOT || (label === undefined && keys.has(prefix) && slots.get(prefix)?.length === SLOTS)
  return holdings.flatMap((holding): Entry[] => {
    const prefix = parseSlotKey(holding.key)
    if (prefix !== null) {
      if (!isWriters(holding, prefix)) return [{ ...holding, mode: 'read', slotOf: keys.get(prefix) ?? prefix }]
      return keys.has(prefix) ? [] : [{ ...holding, mode: 'write', slotOf: prefix }]
    }
    const own = slotPrefix(holding.key)
    const taken = slots.get(own)?.filter((slot) => isWriters(slot, own)).length ?? 0
    if (taken === 0) return [holding]
    return [{ ...holding, mode: taken === slots.get(own)?.length ? 'write' : 'write-pending' }]
  })
}

/** A writer's slots can outlast its key, as after a forced revocation. One row stands for all of them. */
export function withoutRepeatedSlots(entries: readonly Entry[]): Entry[] {
  const seen = new Set<string>()
  return entries.filter(({ mode, slotOf }) => mode !== 'write' || !slotOf || (!seen.has(slotOf) && seen.add(slotOf)))
}

export interface KeyState {
  /** The lease on the key itself. */
  readonly holding: Entry | null
  readonly readers: readonly Entry[]
  /** The slots of a writer that no longer holds the key. They keep later writers out, and usually readers too. */
  readonly leftovers?: readonly Entry[]
}

export const isLocked = ({ holding, readers, leftovers }: KeyState): boolean =>
  holding !== null || readers.length > 0 || leftovers !== undefined

/** Some stores round the age of a lease to seconds, or count it from the start of its wait. */
const AGE_ERROR_MS = 1_000

/** Inspects the slots instead of listing them, because that takes one round trip and works on every store. */
export async function inspectWithReaders(leases: Leases, key: string): Promise<KeyState> {
  const { clock } = systemEnvironment()
  const startedAt = clock.now()
  // The key goes first, so that a store that fails is not sent 65 requests.
  const holding = await leases.inspect(key)
  const slots = await Promise.all(slotKeys(key).map((slot) => leases.inspect(slot)))
  const held = slots.filter((slot) => slot !== null)
  if (held.length === 0) return { holding, readers: [] }
  // A writer takes the key first, so a slot that is older than the key's lease is not that writer's.
  const keyAgeMs = (holding?.heldForMs ?? Number.POSITIVE_INFINITY) + clock.now() - startedAt + AGE_ERROR_MS
  const isLeftover = ({ label, heldForMs = 0 }: Holding) => label === WRITER_SLOT && (!holding || heldForMs > keyAgeMs)
  const leftovers = held.filter(isLeftover).map((slot): Entry => ({ ...slot, mode: 'write', slotOf: key }))
  const others = held.filter((slot) => !isLeftover(slot))
  const entries = groupSlots(holding ? [holding, ...others] : others)
  const readers = entries.filter(({ mode }) => mode === 'read').map((reader) => ({ ...reader, slotOf: key }))
  return { holding: holding && (entries[0] as Entry), readers, ...(leftovers.length > 0 && { leftovers }) }
}
