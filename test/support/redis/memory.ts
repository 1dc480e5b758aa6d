/** Measures whether server memory grows with the number of distinct keys that have been acquired and released. */
import { createLeases, type Store } from '../../../src/index.js'
import type { RedisServer } from '../servers/redis.js'
import { until } from '../waiting/until.js'

export interface MemoryUse {
  /** The server's `used_memory`. */
  readonly usedBytes: number
  readonly keys: number
  readonly scripts: number
  readonly scriptBytes: number
}

export interface Growth {
  readonly before: MemoryUse
  readonly after: MemoryUse
}

const CONCURRENCY = 256
/** A warm-up excludes one-time allocations such as scripts, buffers and compiled code. */
const WARM_UP_KEYS = 2_000

/** Closes the store. */
export async function measureGrowth(server: RedisServer, store: Store, keys: number): Promise<Growth> {
  const leases = createLeases(store, { ttlMs: 10_000 })
  let next = 0
  const work = async (upTo: number) => {
    while (next < upTo) {
      const lease = await leases.acquire(`job:${next++}:of a name that is long enough to be seen`)
      if ((await lease.release()) !== 'released') throw new Error(`${lease.key} was not released`)
    }
  }
  const all = (upTo: number) => Promise.all(Array.from({ length: CONCURRENCY }, () => work(upTo)))
  // Any lease can be held long enough to be watched or renewed, and each of those loads a script on first use.
  await leases.run('warm-up', async (lease) => {
    await until('the lease is watched', async () =>
      /cmdstat_subscribe/.test(`${await server.send('INFO', 'commandstats')}`),
    )
    await lease.renew()
  })
  await all(WARM_UP_KEYS)
  const before = await memoryUse(server)
  await all(WARM_UP_KEYS + keys)
  const after = await memoryUse(server)
  await leases.close()
  return { before, after }
}

async function memoryUse(server: RedisServer): Promise<MemoryUse> {
  for (let i = 0; i < 3; i++) {
    globalThis.gc?.()
    await new Promise((resolve) => setTimeout(resolve, 50))
  }
  const keys = await countKeys(server)
  const info = `${await server.send('INFO', 'memory')}`
  const field = (name: string) => Number(new RegExp(`^${name}:(\\d+)`, 'm').exec(info)?.[1])
  return {
    usedBytes: field('used_memory'),
    keys,
    scripts: field('number_of_cached_scripts'),
    scriptBytes: field('used_memory_scripts_eval'),
  }
}

/** Counts the keys other than the expiring record of client settings. */
export async function countKeys(server: RedisServer): Promise<number> {
  return Number(await server.send('EVAL', COUNT_KEYS, 0))
}
const COUNT_KEYS = "return redis.call('DBSIZE') - (redis.call('PTTL', 'holdfast:clients') >= 0 and 1 or 0)"

/** A leaked key costs at least 60 bytes. Unrelated growth was up to 400 kB with a million keys. */
const BYTES_FOR_EACH_KEY = 20
const NOISE_BYTES = 1_000_000

export function findLeaks({ before, after }: Growth, keys: number): string[] {
  const allowed = Math.min(NOISE_BYTES, keys * BYTES_FOR_EACH_KEY)
  const found: string[] = []
  const grown = (metric: keyof MemoryUse, limit: number) => {
    const more = after[metric] - before[metric]
    if (!(more <= limit)) found.push(`${metric} grew by ${more} after ${keys} keys`)
  }
  grown('usedBytes', allowed)
  grown('keys', 0)
  grown('scripts', 0)
  grown('scriptBytes', 0)
  return found
}
