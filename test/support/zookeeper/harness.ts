/** The conformance harness for a ZooKeeper server or ensemble. */
import { setTimeout as sleep } from 'node:timers/promises'
import { keyPath } from '../../../src/stores/zookeeper/keys.js'
import { type ZookeeperOptions, zookeeperStore } from '../../../src/stores/zookeeper.js'
import type { Harness } from '../../../src/verification/conformance/index.js'
import { tcpProxy } from '../../../src/verification/faults/index.js'
import { plainClaim } from '../core/claims.js'
import type { ZookeeperServer } from '../servers/zookeeper.js'
import { rawClient } from './raw.js'

/** `options.servers` may include a chroot. */
export function zookeeperHarness(
  name: string,
  server: ZookeeperServer,
  options: ZookeeperOptions,
): Omit<Harness, 'test'> {
  const given = { sessionTimeoutMs: 10_000, ...options }
  const chroot = /\/.*$/.exec(options.servers)?.[0] ?? ''
  const raw = rawClient(server, options.auth)
  return {
    name,
    open: async () => zookeeperStore(given),
    wait: (ms) => sleep(ms),
    async truth(key) {
      const client = await raw
      const names = await client.children(keyPath(`${chroot}/holdfast`, key))
      return names.length === 0 ? null : {}
    },
    async lostReply() {
      const proxy = await tcpProxy({ port: server.port })
      const store = zookeeperStore({ ...given, servers: `127.0.0.1:${proxy.port}${chroot}` })
      // Connect first, so that the dropped reply belongs to the request and not the handshake.
      const call = { signal: new AbortController().signal }
      const claim = plainClaim('warm', { key: { namespace: 'warm', name: `${proxy.port}` } })
      try {
        await store.acquire(claim, call)
        await store.release(claim, call)
      } catch (error) {
        await Promise.allSettled([store.close(), proxy.close()])
        throw error
      }
      const close = store.close.bind(store)
      return {
        store: Object.assign(store, { close: () => close().then(() => proxy.close()) }),
        lose: () => proxy.loseReplies(),
        heal: () => proxy.heal(),
      }
    },
  }
}
