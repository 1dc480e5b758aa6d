/** How the conformance suite reaches one etcd cluster. */
import { setTimeout as sleep } from 'node:timers/promises'
import type { Harness } from '../../../src/conformance/index.js'
import { tcpProxy } from '../../../src/faults/index.js'
import { etcdStore } from '../../../src/stores/etcd.js'
import type { EtcdCluster } from '../servers/etcd.js'

export function etcdHarness(name: string, cluster: EtcdCluster): Omit<Harness, 'test'> {
  return {
    name,
    ttlMs: 3_000,
    // What has ended is looked for every half second, and taken away by a decision of the cluster; and what is to be kept for 1 s is kept for 2.
    slackMs: 2_000,
    open: async () => etcdStore(cluster.options),
    wait: (ms) => sleep(ms),
    async lostReply() {
      const [first] = cluster.members
      if (!first) throw new Error('a cluster has members')
      const proxy = await tcpProxy({ port: first.port })
      const store = etcdStore({ ...cluster.options, endpoints: cluster.urlOf(proxy.port) })
      // Connected: what is lost before that was never asked.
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
