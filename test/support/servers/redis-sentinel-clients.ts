/** Creates Sentinel clients for each supported driver. */
import { createRequire } from 'node:module'
import { MASTER } from '../../../lab/torture/servers/redis-sentinel.js'
import { redisSentinel } from '../../../src/stores/redis.js'
import type { Address } from '../../../src/util/address.js'
import { given, type TestClient } from './redis-clients.js'

const require = createRequire(import.meta.url)

export interface SentinelClientOptions {
  readonly sentinels: readonly Address[]
  readonly master?: string
  readonly username?: string
  readonly password?: string
  /** Only for ioredis. */
  readonly keyPrefix?: string
  readonly database?: number
  readonly sentinelPassword?: string
  /** Maps reported addresses to the addresses to connect to. */
  readonly map?: (address: string) => Address | undefined
}

export interface SentinelLibrary {
  readonly name: string
  open(options: SentinelClientOptions): TestClient
  close(client: TestClient): void
}

function ioredis(name: string, module: string): SentinelLibrary {
  return {
    name,
    open({ sentinels, master = MASTER, username, password, database, sentinelPassword, keyPrefix, map }) {
      const { Redis } = require(module) as { Redis: new (options: object) => TestClient & NodeJS.EventEmitter }
      const options = { name: master, sentinels, lazyConnect: true, ...given({ keyPrefix }) }
      const client = new Redis({
        ...options,
        ...given({ username, password, db: database, sentinelPassword, natMap: map }),
      })
      client.on('error', () => {})
      return client
    },
    close: (client) => (client as unknown as { disconnect(): void }).disconnect(),
  }
}

function nodeRedis(name: string, module: string): SentinelLibrary {
  return {
    name,
    open({ sentinels, master = MASTER, username, password, database, sentinelPassword, map }) {
      const { createClient } = require(module)
      return redisSentinel(createClient, {
        name: master,
        sentinelRootNodes: sentinels,
        nodeClientOptions: given({ username, password, database }),
        ...(sentinelPassword !== undefined && { sentinelClientOptions: { password: sentinelPassword } }),
        ...(map && { nodeAddressMap: map }),
      })
    },
    close: () => {},
  }
}

export const SENTINEL_CLIENTS: readonly SentinelLibrary[] = [
  ioredis('ioredis 5', 'ioredis-5'),
  ioredis('ioredis 6', 'ioredis'),
  nodeRedis('node-redis 5', 'redis-5'),
  nodeRedis('node-redis 6', 'redis'),
]
