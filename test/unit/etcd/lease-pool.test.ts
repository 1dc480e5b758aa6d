/** Each etcd lease that ends blocks the server for two disk syncs, so a pool must not let many end together. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { virtualEnvironment } from '../../../lab/simulation/index.js'
import { sleep } from '../../../src/runtime/environment.js'
import { int, message, ProtoMessage } from '../../../src/stores/etcd/client/protobuf.js'
import { KeepAlive } from '../../../src/stores/etcd/keep-alive.js'
import { LeasePool } from '../../../src/stores/etcd/lease-pool.js'
import { NEVER_CANCELLED } from '../../../src/util/cancellation.js'

const TTL_SECONDS = 10
const SYNC_MS = 20
const CALL_TIMEOUT_MS = 1_666

const idOf = (request: Buffer) => new ProtoMessage(request).int(1)
const responseOf = (id: bigint, seconds: number) => new ProtoMessage(message(int(2, id), int(3, seconds)))

/** A pool on a model of etcd 3.5, whose writes wait until the leases that ended before them have been deleted. */
function setUp() {
  const env = virtualEnvironment(1)
  const { clock } = env
  const expiries = new Map()
  const inUse = new Set<bigint>()
  const counts = { granted: 0, revoking: 0, mostRevoking: 0 }
  let busyUntil = 0
  const write = () => sleep(clock, Math.max(0, busyUntil - clock.now()) + SYNC_MS)
  const end = (id: bigint) => {
    expiries.get(id)?.cancel()
    if (expiries.delete(id)) busyUntil = Math.max(busyUntil, clock.now()) + 2 * SYNC_MS
  }
  const extend = (id: bigint) => {
    expiries.get(id)?.cancel()
    const expiry = clock.timer(TTL_SECONDS * 1000, () => end(id))
    expiries.set(id, expiry)
    return TTL_SECONDS
  }
  const keepAlive = async (id: bigint) => (expiries.has(id) ? extend(id) : 0)
  const client = {
    async send(method: string, request: Buffer) {
      if (method === 'Lease/LeaseKeepAlive') return responseOf(0n, await keepAlive(idOf(request)))
      await write()
      const id = BigInt(++counts.granted)
      return responseOf(id, extend(id))
    },
    async sendInBackground(_method: string, request: Buffer) {
      counts.mostRevoking = Math.max(counts.mostRevoking, ++counts.revoking)
      await write()
      const id = idOf(request)
      if (inUse.has(id)) faults.push(`lease ${id} was revoked while in use`)
      end(id)
      await sleep(clock, 2 * SYNC_MS)
      counts.revoking--
    },
  }
  const pool = new LeasePool(
    client,
    { keepAlives: { send: (id, signal) => KeepAlive.send(client, id, signal) } },
    clock,
  )
  const faults: string[] = []

  /** Acquires and releases a key as the store does. Returns how long the acquisition took. */
  async function lock(): Promise<number> {
    const startedAt = clock.now()
    const taken = await pool.take(TTL_SECONDS, NEVER_CANCELLED)
    if (inUse.has(taken.id)) faults.push(`lease ${taken.id} has two claims`)
    inUse.add(taken.id)
    const confirmRefresh = pool.startRefresh(taken, NEVER_CANCELLED)
    await write()
    const { etcdLease } = await confirmRefresh({ term: 0n })
    const tookMs = clock.now() - startedAt
    if (!expiries.has(taken.id)) faults.push(`lease ${taken.id} had ended`)
    await write()
    inUse.delete(taken.id)
    pool.recycle(etcdLease)
    return tookMs
  }

  /** Returns how many of the acquisitions would have timed out. */
  async function steadyLoad(seconds: number, perSecond = 50): Promise<number> {
    const locks: Promise<number>[] = []
    while (locks.length < seconds * perSecond) {
      locks.push(lock())
      await env.advance(1000 / perSecond)
    }
    return (await env.runUntil(Promise.all(locks))).filter((tookMs) => tookMs > CALL_TIMEOUT_MS).length
  }

  const stall = (ms: number) => {
    busyUntil = clock.now() + ms
  }
  return { steadyLoad, stall, counts, faults, countAlive: () => expiries.size }
}

test('the etcd leases that were granted during a stall do not cause another', async () => {
  const { steadyLoad, stall, counts, faults, countAlive } = setUp()
  assert.equal(await steadyLoad(5), 0)
  // A longer stall leaves no more etcd leases behind, because the client stops using a silent connection.
  stall(2_500)
  assert.ok((await steadyLoad(3)) > 0)
  assert.ok(countAlive() > 100)
  assert.equal(await steadyLoad(40), 0)
  assert.deepEqual(faults, [])
  assert.equal(counts.mostRevoking, 1)
  assert.ok(countAlive() < 20, `${countAlive()} etcd leases are left`)
})

test('a steady load reuses its etcd leases and revokes none', async () => {
  for (const perSecond of [0.25, 1, 10]) {
    const { steadyLoad, counts, faults } = setUp()
    await steadyLoad(60, perSecond)
    assert.deepEqual([counts.granted, counts.mostRevoking, faults], [1, 0, []])
  }
})

// A replaced leader revokes what is overdue by its own count, so an old etcd lease is lost after a short stall.
test('an etcd lease is reused only up to half of its TTL', async () => {
  for (const [idleMs, granted] of [
    [4_800, 1],
    [5_100, 2],
  ]) {
    const { steadyLoad, counts } = setUp()
    await steadyLoad((2 * idleMs) / 1000 - 1, 1000 / idleMs)
    assert.equal(counts.granted, granted)
  }
})
