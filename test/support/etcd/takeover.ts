/** Measures takeover times on etcd after the holder is killed, releases, or is partitioned. */

import { fork } from 'node:child_process'
import { once } from 'node:events'
import { setTimeout as sleep } from 'node:timers/promises'
import { fileURLToPath } from 'node:url'
import { tcpProxy } from '../../../src/faults/index.js'
import { createLeases } from '../../../src/index.js'
import { etcdStore } from '../../../src/stores/etcd.js'
import { withLongTimeout } from '../long-timeout.js'
import type { EtcdCluster } from '../servers/etcd.js'

const HOLDER = fileURLToPath(new URL('./holder.js', import.meta.url))
const now = () => performance.now()

/** Kills a process that holds `keys` keys, and returns each key's takeover time in milliseconds. */
export async function measureTakeovers(cluster: EtcdCluster, ttlMs: number, keys: number): Promise<number[]> {
  const names = Array.from({ length: keys }, (_, number) => `killed ${number}`)
  const holder = fork(HOLDER, [JSON.stringify({ options: cluster.options, ttlMs, names })])
  await once(holder, 'message')
  const leases = createLeases(etcdStore(cluster.options), { ttlMs })
  try {
    const gaps = names.map(async (name) => {
      const lease = await leases.acquire(name)
      const heldAt = now()
      await lease.release()
      return heldAt - killedAt
    })
    let killedAt = 0
    // Vary the time since the last renewal.
    await sleep(500 + Math.random() * (ttlMs / 3))
    holder.kill('SIGKILL')
    killedAt = now()
    return await Promise.all(gaps)
  } finally {
    await leases.close()
  }
}

/** Returns the milliseconds from the start of each release until the queued waiter acquires the key. */
export async function measureHandoffs(cluster: EtcdCluster, rounds: number): Promise<number[]> {
  const [one, other] = [0, 1].map(() => createLeases(etcdStore(cluster.options), { ttlMs: 10_000 }))
  if (!one || !other) throw new Error('expected two clients')
  const gaps: number[] = []
  let lease = await one.acquire('released')
  for (let round = 0; round < rounds; round++) {
    const next = (round % 2 === 0 ? other : one).acquire('released').then((held) => ({ held, at: now() }))
    await sleep(30)
    const releasedAt = now()
    await lease.release()
    const { held, at } = await next
    gaps.push(at - releasedAt)
    lease = held
  }
  await lease.release()
  await Promise.all([one.close(), other.close()])
  return gaps
}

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
