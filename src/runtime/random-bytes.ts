import { randomFillSync } from 'node:crypto'

/** Random bytes are generated in batches, because one call costs far more than copying an owner's few bytes. */
const POOL_BYTES = 4_096
let pool: Buffer = Buffer.alloc(0)
let used = 0

export function randomBytes(count: number): Buffer {
  const from = take(count)
  return pool.subarray(from, from + count)
}

/** Returns `count` random bytes as base64url. */
export function randomText(count: number): string {
  const from = take(count)
  return pool.toString('base64url', from, from + count)
}

/** Reserves `count` unused bytes and returns their offset in the pool. */
function take(count: number): number {
  if (pool.length - used < count) {
    pool = randomFillSync(Buffer.alloc(Math.max(count, POOL_BYTES)))
    used = 0
  }
  used += count
  return used - count
}
