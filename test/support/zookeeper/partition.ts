import assert from 'node:assert/strict'
import { setTimeout as sleep } from 'node:timers/promises'
import { createLeases, systemEnvironment } from '../../../src/index.js'
import { getChildren, getData } from '../../../src/stores/zookeeper/client/messages.js'
import { keyPath } from '../../../src/stores/zookeeper/keys.js'
import { zookeeperStore } from '../../../src/stores/zookeeper.js'
import { tcpProxy } from '../../../src/verification/faults/index.js'
import type { ZookeeperServer } from '../servers/zookeeper.js'
import { rawClient } from './raw.js'

const { host } = systemEnvironment()

export interface PartitionResult {
  /** The time from the partition until the holder lost its lease. */
  readonly stoppedMs: number
  /** The time from the partition until the server deleted the znode. */
  readonly freedMs: number
}

/** Partitions `count` holders concurrently, each through its own proxy. */
export async function measurePartitions(
  server: ZookeeperServer,
  sessionTimeoutMs: number,
  count: number,
): Promise<PartitionResult[]> {
  const admin = await rawClient(server)
  const one = async (_: unknown, number: number): Promise<PartitionResult> => {
    const link = await tcpProxy({ port: server.port })
    const store = zookeeperStore({ servers: `127.0.0.1:${link.port}`, sessionTimeoutMs })
    // Connect first, so that the handshake does not count towards the call timeout.
    await store.probe({ signal: new AbortController().signal })
    const leases = createLeases(store, { ttlMs: sessionTimeoutMs, callTimeoutMs: Math.floor(sessionTimeoutMs / 3) })
    try {
      const key = { namespace: 'default', name: `partitioned ${number}` }
      const lease = await leases.acquire(key.name)
      const stopped = new Promise<number>((resolve) =>
        lease.signal.addEventListener('abort', () => resolve(host.now())),
      )
      const parentPath = keyPath('/holdfast', key)
      const [node] = await admin.send(getChildren(parentPath))
      const path = `${parentPath}/${node}`
      const freed = new Promise<number>((resolve, reject) => {
        admin.client.watch(getData(path, true), 'data', path, () => resolve(host.now())).catch(reject)
      })
      // Vary the time since the last renewal.
      await sleep((sessionTimeoutMs * (1 + number / count)) / 2)
      lease.signal.throwIfAborted()
      const cutAt = host.now()
      link.hole()
      const [stoppedAt, freedAt] = await Promise.all([stopped, freed])
      return { stoppedMs: stoppedAt - cutAt, freedMs: freedAt - cutAt }
    } finally {
      // The release is expected to fail during the partition.
      await leases.close().catch(() => {})
      await link.close()
    }
  }
  const all = await Promise.allSettled(Array.from({ length: count }, one))
  await admin.close()
  return all.map((each) => (each.status === 'fulfilled' ? each.value : assert.fail(each.reason)))
}
