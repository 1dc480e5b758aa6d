/** Provides one cluster per test file, and clients that are closed after each test. */

import { after, type TestContext } from 'node:test'
import { createLeases, type Leases, type LeasesOptions, type Store } from '../../../src/index.js'
import { type EtcdOptions, etcdStore } from '../../../src/stores/etcd.js'
import { type TcpProxy, tcpProxy } from '../../../src/verification/faults/index.js'
import { withLongTimeout } from '../core/long-timeout.js'
import { type EtcdCluster, type EtcdClusterOptions, etcdCluster } from '../servers/etcd.js'

type Cleanup = Pick<TestContext, 'after'>

export class EtcdFixture {
  readonly cluster: EtcdCluster

  constructor(cluster: EtcdCluster) {
    this.cluster = cluster
  }

  store(t: Cleanup, options: Partial<EtcdOptions> = {}): Store {
    const store = etcdStore({ ...this.cluster.options, ...options })
    t.after(() => store.close())
    return store
  }

  leases(t: Cleanup, options: LeasesOptions = {}, storeOptions: Partial<EtcdOptions> = {}): Leases {
    const leases = createLeases(
      etcdStore({ ...this.cluster.options, ...storeOptions }),
      withLongTimeout(options, 60_000),
    )
    t.after(() => leases.close().catch(() => {}))
    return leases
  }

  /** Starts a fault proxy in front of the first member. */
  async proxy(t: Cleanup): Promise<TcpProxy & { readonly endpoints: string }> {
    const proxy = await tcpProxy({ port: this.cluster.port })
    t.after(() => proxy.close())
    return Object.assign(proxy, { endpoints: this.cluster.urlOf(proxy.port) })
  }

  /** Returns the ID of a key's etcd lease in hexadecimal. Avoids `JSON.parse`, which would round it. */
  async etcdLeaseOf(key: string): Promise<string> {
    const text = await this.cluster.ctl('get', key, '-w', 'json')
    return BigInt(/"lease":(\d+)/.exec(text)?.[1] ?? 0).toString(16)
  }

  /** Lists the keys with this prefix, using etcdctl. */
  async keys(prefix = 'holdfast/'): Promise<string[]> {
    const text = await this.cluster.ctl('get', '--prefix', '--keys-only', prefix)
    return text.split('\n').filter((line) => line !== '')
  }
}

export async function etcdFixture(options: EtcdClusterOptions = {}): Promise<EtcdFixture> {
  const cluster = await etcdCluster(options)
  after(() => cluster.end())
  return new EtcdFixture(cluster)
}
