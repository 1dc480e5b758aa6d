/** The keys and labels of read-write leases and of `acquireMany()`. They are a stored format, and must not change. */
import { hashedKey, permitKey } from '../util/derived-keys.js'

export { PASSING_READER } from '../util/reserved-names.js'

/** A writer that took fewer slots than readers use would run beside them, so this can never be an option. */
export const SLOTS = 64
/** The label of a writer's slots. */
export const WRITER_SLOT = 'holdfast-writer'

/** Leaves room for the suffixes within the 1,024 bytes of a key. */
const MAX_PREFIX_BYTES = 980
const SLOT_SUFFIX = /#holdfast-readers(?:#holdfast-permit-(?:[1-9]|[1-5]\d|6[0-3]))?$/

export const slotKey = (key: string, index: number): string => permitKey(`${slotPrefix(key)}#holdfast-readers`, index)

export const slotKeys = (key: string): string[] => Array.from({ length: SLOTS }, (_, index) => slotKey(key, index))

/** Returns the name under which the slots of a key are stored: the key itself or, if it is long, its hash. */
export const slotPrefix = (key: string): string => hashedKey(key, MAX_PREFIX_BYTES)

/** Returns the {@link slotPrefix} of a stored key, or `null` if it is not a slot. */
export function parseSlotKey(storedKey: string): string | null {
  const suffix = SLOT_SUFFIX.exec(storedKey)
  return suffix && suffix.index > 0 ? storedKey.slice(0, suffix.index) : null
}

/** Returns the key that a caller holds while it waits for several permits. */
export const collectorKey = (key: string): string => `${hashedKey(key, MAX_PREFIX_BYTES)}#holdfast-collector`

/** Returns the key that the collector also holds after a long wait, on a store with a limited queue. */
export const precedenceKey = (key: string): string => `${hashedKey(key, MAX_PREFIX_BYTES)}#holdfast-precedence`
