/** Leases that are held, and others that come and go, while something is done to a cluster. */
import { setTimeout as sleep } from 'node:timers/promises'
import { createLeases, type Lease } from '../../../src/index.js'
import { etcdStore } from '../../../src/stores/etcd.js'
import type { EtcdCluster } from '../servers/etcd.js'

export interface Seen {
  /** Of the 20 that were held all the time. */
  readonly lost: number
  /** Times at which two believed to hold one key. */
  readonly doubled: number
  /** Fences that were not above the one before. */
  readonly backwards: number
  readonly acquired: number
}

const HELD = 20
const CONTENDERS = 4

export async function underFailover(cluster: EtcdCluster, ttlMs: number, strike: () => Promise<void>): Promise<Seen> {
  const clients = Array.from({ length: CONTENDERS }, () => createLeases(etcdStore(cluster.options), { ttlMs }))
  const [first] = clients
  if (!first) throw new Error('there are some')
  const held = await Promise.all(Array.from({ length: HELD }, (_, number) => first.acquire(`held ${number}`)))
  const lost = new Set<Lease>()
  for (const lease of held) lease.signal.addEventListener('abort', () => lost.add(lease))
  let [isOver, doubled, backwards, acquired, last] = [false, 0, 0, 0, 0n]
  const believing = new Set<Lease>()
  const contend = async (leases: (typeof clients)[number]): Promise<void> => {
    while (!isOver) {
      // Nobody answers for a while: that is no loss.
      const lease = await leases.acquire('contended', { waitMs: 5_000 }).catch(() => null)
      if (!lease) continue
      if ([...believing].some((other) => other.held)) doubled++
      if (lease.fence <= last) backwards++
      last = lease.fence
      acquired++
      believing.add(lease)
      await sleep(50)
      believing.delete(lease)
      await lease.release().catch(() => {})
    }
  }
  const contending = clients.map(contend)
  await sleep(300)
  await strike()
  await sleep(ttlMs / 3 + 500)
  const result = lost.size
  isOver = true
  await Promise.all(contending)
  await Promise.all(held.map((lease) => lease.release()))
  await Promise.all(clients.map((leases) => leases.close().catch(() => {})))
  return { lost: result, doubled, backwards, acquired }
}
