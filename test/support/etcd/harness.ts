/** The conformance harness for an etcd cluster. */
import { setTimeout as sleep } from 'node:timers/promises'
import { etcdStore } from '../../../src/stores/etcd.js'
import type { Harness } from '../../../src/verification/conformance/index.js'
import { tcpProxy } from '../../../src/verification/faults/index.js'
import type { EtcdCluster } from '../servers/etcd.js'

export function etcdHarness(name: string, cluster: EtcdCluster): Omit<Harness, 'test'> {
  return {
    name,
    ttlMs: 3_000,
    // etcd checks for expiry every 500 ms and then commits the deletion. It also raises a 1 s TTL to 2 s.
    slackMs: 2_000,
    open: async () => etcdStore(cluster.options),
    wait: (ms) => sleep(ms),
    async lostReply() {
      const [first] = cluster.members
      if (!first) throw new Error('the cluster has no members')
      const proxy = await tcpProxy({ port: first.port })
      const store = etcdStore({ ...cluster.options, endpoints: cluster.urlOf(proxy.port) })
      // Connect first, so that the dropped reply belongs to the request and not the handshake.
      await store.probe({ signal: new AbortController().signal })
      const close = store.close.bind(store)
      return {
        store: Object.assign(store, { close: () => close().then(() => proxy.close()) }),
        lose: () => proxy.loseReplies(),
        heal: () => proxy.heal(),
      }
    },
  }
}
