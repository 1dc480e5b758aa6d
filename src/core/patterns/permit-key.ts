import { createHash } from 'node:crypto'

/** Leaves room for the suffix within the 1,024 bytes of a key. */
const MAX_PREFIX_BYTES = 1_000

/** Returns the key of a semaphore's permit. This is a stored format: it must not change or depend on the limit. */
export function permitKey(key: string, index: number): string {
  if (index === 0) return key
  const fits = Buffer.byteLength(key) <= MAX_PREFIX_BYTES
  return `${fits ? key : `#holdfast-${createHash('sha256').update(key).digest('hex')}`}#holdfast-permit-${index}`
}
