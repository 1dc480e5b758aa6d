/**
 * Maps leases to hash slots. All keys of a script must share a slot, so leases are hashed into a fixed number of
 * buckets, each with its own hash tag and fence counter. This mapping is part of the stored format.
 * See https://redis.io/docs/latest/operate/oss_and_stack/reference/cluster-spec/#key-distribution-model
 */
import type { Key } from '../../../store.js'

export const SLOTS = 16_384
/** Large enough to spread leases across a big cluster, and small enough for concurrent requests to share batches. */
export const BUCKETS = 64

const TABLE = Uint16Array.from({ length: 256 }, (_, byte) => {
  let crc = byte << 8
  for (let bit = 0; bit < 8; bit++) crc = crc & 0x80_00 ? (crc << 1) ^ 0x10_21 : crc << 1
  return crc
})

const addByte = (crc: number, byte: number): number => ((crc << 8) ^ (TABLE[(crc >> 8) ^ byte] as number)) & 0xff_ff

/** Computes CRC-16/XMODEM over the UTF-8 encoding of `text`. `initial` is the checksum of any preceding text. */
export function crc16(text: string, initial = 0): number {
  let crc = initial
  for (let i = 0; i < text.length; i++) {
    const code = text.charCodeAt(i)
    if (code > 0x7f) return Buffer.from(text).reduce(addByte, initial)
    crc = addByte(crc, code)
  }
  return crc
}

/**
 * The hash tag of bucket b is the smallest decimal number whose slot is in the b-th of 64 equal slot ranges. Nodes
 * usually serve contiguous ranges, so this distributes buckets in proportion to slots.
 */
export const TAGS: readonly string[] = (() => {
  const tags: string[] = []
  for (let number = 0, found = 0; found < BUCKETS; number++) {
    const bucket = Math.floor((crc16(`${number}`) % SLOTS) / (SLOTS / BUCKETS))
    if (tags[bucket] !== undefined) continue
    tags[bucket] = `${number}`
    found++
  }
  return tags
})()

/** The slot of each bucket. */
export const BUCKET_SLOTS: readonly number[] = TAGS.map((tag) => crc16(tag) % SLOTS)

/** Returns the index of the bucket that stores a key. */
export const bucketOf = ({ namespace, name }: Key): number => crc16(name, crc16(':', crc16(namespace))) % BUCKETS

/** Returns the slot of any Redis key. Only its hash tag counts, if it has one that is not empty. */
export const slotOf = (name: string): number => crc16(/^[^{]*\{([^}]+)\}/.exec(name)?.[1] ?? name) % SLOTS
