import { once } from 'node:events'
import { setTimeout as sleep } from 'node:timers/promises'
import { createLeases } from '../../../src/index.js'
import { etcdStore } from '../../../src/stores/etcd.js'
import { tcpProxy } from '../../../src/verification/faults/index.js'
import { withLongTimeout } from '../core/long-timeout.js'
import type { EtcdCluster } from '../servers/etcd.js'

const now = () => performance.now()

/** Partitions a holder. Returns the times until it loses the lease and until a waiter acquires the key. */
export async function partition(
  cluster: EtcdCluster,
  ttlMs: number,
): Promise<{ readonly stoppedMs: number; readonly freedMs: number }> {
  const proxy = await tcpProxy({ port: cluster.port })
  const holder = createLeases(
    etcdStore({ ...cluster.options, endpoints: cluster.urlOf(proxy.port) }),
    withLongTimeout({ ttlMs }),
  )
  const others = createLeases(etcdStore(cluster.options), withLongTimeout({ ttlMs }))
  try {
    const lease = await holder.acquire('cut off')
    const next = others.acquire('cut off').then((held) => ({ held, at: now() }))
    await sleep(200 + Math.random() * (ttlMs / 3))
    const cutAt = now()
    proxy.hole()
    lease.signal.throwIfAborted()
    await once(lease.signal, 'abort')
    const stoppedAt = now()
    const { held, at } = await next
    await held.release()
    return { stoppedMs: stoppedAt - cutAt, freedMs: at - cutAt }
  } finally {
    await Promise.all([holder.close().catch(() => {}), others.close(), proxy.close()])
  }
}
