import type { LeasesOptions } from '../../src/index.js'

/** Half of the TTL for each question, instead of a sixth: a busy machine is not a store that is away. */
export function withLongTimeout(options: LeasesOptions = {}, ttl = 3_000): LeasesOptions {
  const { ttlMs = ttl } = options
  return { callTimeoutMs: Math.floor(ttlMs / 2), ...options, ttlMs }
}
