/** Handover scenarios for both session stores. */
import assert from 'node:assert/strict'
import { type TestContext, test } from 'node:test'
import { createLeases } from '../../../src/index.js'
import type { Claim, Store } from '../../../src/store.js'
import type { TcpProxy } from '../../../src/verification/faults/index.js'
import { until } from '../waiting/until.js'
import { call, claimOf, hold, times } from './scenarios.js'

export async function enqueue(store: Store, name: string, changes: Partial<Claim> = {}): Promise<Claim> {
  const claim = { ...claimOf(name), ttlMs: 20_000, queue: true, ...changes }
  const outcome = await store.acquire(claim, call)
  assert.ok(outcome.kind === 'held' && outcome.queued)
  return claim
}

export async function awaitGrant(store: Store, claim: Claim): Promise<bigint> {
  let fence = 0n
  await until('the waiter has the key', async () => {
    const outcome = await store.acquire(claim, call)
    if (outcome.kind === 'granted') fence = outcome.fence
    return outcome.kind === 'granted'
  })
  return fence
}

export function handoverScenarios(
  open: (t: TestContext, port?: number) => Store,
  openProxy: (t: TestContext) => Promise<TcpProxy>,
): void {
  test('a successor gets at least its fenceFloor', async (t) => {
    const store = open(t)
    const held = await hold(store, 'floor')
    const next = await enqueue(store, 'floor', { fenceFloor: held.fence + 10n ** 12n })
    const [, fence] = await Promise.all([store.release(held, call), awaitGrant(store, next)])
    assert.ok(fence >= next.fenceFloor)
  })

  test('a lease that was handed over expires if it is not renewed', async (t) => {
    const store = open(t)
    const held = await hold(store, 'expiry')
    const next = await enqueue(store, 'expiry', { ttlMs: 800 })
    const [, fence] = await Promise.all([store.release(held, call), awaitGrant(store, next)])
    assert.ok((await awaitGrant(open(t), claimOf('expiry'))) > fence)
  })

  test('two stores take turns on several keys with a 60 ms round trip', async (t) => {
    const proxy = await openProxy(t)
    proxy.delay(30)
    const clients = times(2, () => createLeases(open(t, proxy.port), { ttlMs: 20_000, callTimeoutMs: 10_000 }))
    const contend = async (key: string) => {
      let [isHeld, last] = [false, 0n]
      const takeTurns = async (caller: number) => {
        for (let turn = 0; turn < 3; turn++)
          await clients[caller % 2]?.run(key, async (lease) => {
            assert.ok(!isHeld && lease.fence > last)
            isHeld = true
            last = lease.fence
            if (turn === 1) await lease.renew()
            isHeld = false
          })
      }
      await Promise.all(times(6, takeTurns))
    }
    await Promise.all(['a', 'b', 'c'].map(contend))
    await Promise.all(clients.map((leases) => leases.close()))
  })
}
