/** The conformance suite on a Sentinel deployment, divided between the drivers. */
import { after } from 'node:test'
import { type SentinelSet, sentinelSet } from '../../../lab/torture/servers/redis-sentinel.js'
import type { Claim } from '../../../src/store.js'
import { redisStore } from '../../../src/stores/redis.js'
import { tcpProxy } from '../../../src/verification/faults/index.js'
import { conformanceSharedBy, killedHolder, lossyLink } from '../../support/redis/harness.js'
import { rawLease } from '../../support/redis/raw.js'
import { SENTINEL_CLIENTS, type SentinelLibrary } from '../../support/servers/redis-sentinel-clients.js'

const NEWEST = ['ioredis 6', 'node-redis 6']

async function harness(set: SentinelSet, library: SentinelLibrary) {
  const sentinels = set.addresses
  const master = await set.master()
  const direct = library.open({ sentinels })
  after(() => library.close(direct))
  return {
    name: `${library.name}, Sentinel`,
    open: async () => redisStore(direct, { trustRestart: true }),
    wait: (ms: number) => new Promise<void>((resolve) => setTimeout(resolve, ms)),
    truth: (key: Parameters<typeof rawLease>[1]) => rawLease(master, key),
    kill: (claim: Claim) => killedHolder(library.name, { sentinels }, claim),
    lostReply: async () => {
      const proxy = await tcpProxy({ port: master.port })
      const proxied = library.open({ sentinels, map: () => ({ host: '127.0.0.1', port: proxy.port }) })
      return lossyLink(proxied, [proxy], () => library.close(proxied))
    },
  }
}

const set = await sentinelSet({ downAfterMs: 30_000 })
after(() => set.end())
const libraries = SENTINEL_CLIENTS.filter(({ name }) => NEWEST.includes(name))
await conformanceSharedBy(await Promise.all(libraries.map((library) => harness(set, library))), 4)
