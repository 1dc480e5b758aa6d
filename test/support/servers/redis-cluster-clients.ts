/** Creates Cluster clients for each supported driver. */
import { createRequire } from 'node:module'
import type { Address } from '../../../src/util/address.js'
import { given, type TestClient } from './redis-clients.js'

const require = createRequire(import.meta.url)

export interface ClusterClientOptions {
  /** The ports of the seed nodes. */
  readonly ports: readonly number[]
  readonly username?: string
  readonly password?: string
  /** Only for ioredis. */
  readonly keyPrefix?: string
  /** Maps announced `host:port` addresses to the addresses to connect to. */
  readonly map?: Readonly<Record<string, Address>>
}

export interface ClusterLibrary {
  readonly name: string
  open(options: ClusterClientOptions): TestClient
  close(client: TestClient): void
}

function ioredis(name: string, module: string): ClusterLibrary {
  return {
    name,
    open({ ports, username, password, keyPrefix, map }) {
      const { Cluster } = require(module)
      const nodes = ports.map((port) => ({ host: '127.0.0.1', port }))
      const redisOptions = given({ username, password, keyPrefix })
      const client = new Cluster(nodes, { lazyConnect: true, redisOptions, ...given({ natMap: map }) })
      client.on('error', () => {})
      return client
    },
    close: (client) => (client as unknown as { disconnect(): void }).disconnect(),
  }
}

function nodeRedis(name: string, module: string): ClusterLibrary {
  return {
    name,
    open({ ports, username, password, map }) {
      const { createCluster } = require(module)
      const client = createCluster({
        rootNodes: ports.map((port) => ({ url: `redis://127.0.0.1:${port}` })),
        defaults: given({ username, password }),
        ...given({ nodeAddressMap: map }),
      })
      client.on('error', () => {})
      return client
    },
    close: () => {},
  }
}

export const CLUSTER_CLIENTS: readonly ClusterLibrary[] = [
  ioredis('ioredis 5 Cluster', 'ioredis-5'),
  ioredis('ioredis 6 Cluster', 'ioredis'),
  nodeRedis('node-redis 5 createCluster', 'redis-5'),
  nodeRedis('node-redis 6 createCluster', 'redis'),
  ioredis('iovalkey Cluster', 'iovalkey'),
]
