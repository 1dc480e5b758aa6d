/** What must hold when two versions share the tables of the PostgreSQL or MySQL table store. */
import assert from 'node:assert/strict'
import { randomUUID } from 'node:crypto'
import { test } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import type { Store } from '../../src/index.js'
import { tcpProxy } from '../../src/verification/faults/index.js'
import { plainClaim } from '../support/core/claims.js'
import { until } from '../support/waiting/until.js'
import { assertExclusion, assertTurns, listKeys, type OpenStore, openPair, pairTest, WAIT } from './pair.js'
import { runSlot } from './pattern-checks.js'
import { promotionChecks } from './promotion-checks.js'
import { storeChecks } from './store-checks.js'
import { costlyOrders, current, orderName, releases, releasesBefore } from './versions.js'

interface Tables {
  readonly open: OpenStore
  readonly port: number
  url(site: string, port?: number): string
  /** Opens the current version as a user who may only read and write the tables that exist at this moment. */
  openRestricted(site: string): Promise<Store>
  /** Counts the rows of the key name in the lease table. */
  countRows(site: string, name: string): Promise<number>
  /** Makes the server look like a promoted standby. */
  promote(): Promise<unknown>
}

export function tableChecks({ open, port, url, openRestricted, countRows, promote }: Tables): void {
  storeChecks(open, { feature: 'tables', url })

  for (const order of costlyOrders('tables')) {
    test(`${order[0].name} holds, ${order[1].name} waits from 60 ms away, gives up, then gets a turn`, async (t) => {
      const { first, namespace } = await openPair(t, open, order)
      const proxy = await tcpProxy({ port })
      proxy.delay(30)
      const { connect } = await order[1].load('./connect')
      const distant = await connect(url(orderName(order), proxy.port), { namespace, ttlMs: 30_000 })
      t.after(() => distant.close().finally(() => proxy.close()))

      // Whatever a long wait leaves in the tables must neither disturb the holder nor block the key.
      await first.run('k', async (lease) => {
        await assert.rejects(distant.acquire('k', { waitMs: 2_000 }), { code: 'ERR_LEASE_HELD' })
        await lease.renew()
        const holding = await first.inspect('k')
        assert.deepEqual([holding?.state, holding?.fence, holding?.label], ['held', lease.fence, order[0].name])
        assert.deepEqual(await listKeys(first), ['k'])
      })
      const holder = await first.acquire('k', WAIT)
      const [successor] = await Promise.all([distant.acquire('k', WAIT), sleep(1_000).then(() => holder.release())])
      assert.ok(!holder.held && successor.fence > holder.fence)
      const [last] = await Promise.all([first.acquire('k', WAIT), successor.release()])
      assert.ok(!successor.held && last.fence > successor.fence)
      await last.release()
    })
  }

  pairTest(open, costlyOrders('tables'), 'SECOND takes a key that FIRST has leased many times', async (pair) => {
    const { first, second } = pair
    for (let fence = 0n, round = 0; round < 2; round++) {
      for (const leases of [...Array.from({ length: 6 }, () => first), second]) {
        const lease = await leases.acquire('busy')
        assert.ok(lease.fence > fence)
        fence = lease.fence
        assert.equal(await (leases === first ? second : first).tryAcquire('busy'), null)
        assert.equal(await lease.release(), 'released')
        assert.deepEqual(await listKeys(second), [])
      }
    }
  })

  pairTest(open, costlyOrders('tables'), 'SECOND prunes only what FIRST no longer needs', async (pair) => {
    const { first, order } = pair
    const held = await first.acquire('held')
    const revoked = await first.acquire('revoked', { heartbeat: false })
    await first.revoke('revoked')
    await first.run('kept', { minHoldMs: 60_000 }, () => {})
    await runSlot(first, 'recorded', 'a')

    // The fence is far ahead of the server's clock, so only stored state can keep later ones above it.
    const [name, fenceFloor] = [randomUUID(), held.fence + 10n ** 12n]
    const site = orderName(order)
    const store = await open(order[0], site)
    const claim = plainClaim(randomUUID(), { key: { namespace: 'default', name }, ttlMs: 100, fenceFloor })
    const call = { signal: new AbortController().signal }
    const expired = await store.acquire(claim, call).finally(() => store.close())
    assert.ok(expired.kind === 'granted')

    await until('the expired row is pruned', async () => {
      // A store prunes leases and records after its first write.
      const pruning = await pair.connect(order[1])
      await runSlot(pruning, 'other', randomUUID()).finally(() => pruning.close())
      return (await countRows(site, name)) === 0
    })

    await held.renew()
    assert.deepEqual(await listKeys(first), ['held', 'kept', 'revoked'])
    assert.equal(await runSlot(first, 'recorded', 'a'), 'done')
    const successor = await open(order[0], site)
    const next = await successor.acquire({ ...claim, fenceFloor: 0n }, call).finally(() => successor.close())
    assert.ok(next.kind === 'granted' && next.fence > expired.fence, 'pruning lost the fence')
    await Promise.all([held.release(), revoked.release()])
  })

  for (const release of releases('tables')) {
    test(`current uses the tables of ${release.name} without the right to create or alter any`, async (t) => {
      const site = `restricted_${release.name}`
      const openAs: OpenStore = (version) => (version === current ? openRestricted(site) : open(version, site))
      const { first, connect } = await openPair(t, openAs, [release, release])
      await runSlot(first, 'k', 'a')
      const second = await connect(current)
      await assertExclusion(second, first)
      await assertTurns([first, second])
      assert.deepEqual([await runSlot(second, 'k', 'a'), await runSlot(second, 'k', 'b')], ['done', 'ran'])
    })
  }

  const early = releasesBefore('promotions', 'tables')
  test('after a promotion, which the early releases ignore, all versions share one sequence', async (t) => {
    const openHere: OpenStore = (version) => open(version, 'promoted')
    const before = await openPair(t, openHere, [current, current])
    const fence = await before.first.run('k', (lease) => lease.fence)
    await promote()
    for (const release of [...early, ...releases('promotions')]) {
      const { first, second } = await openPair(t, openHere, [current, release])
      await first.run('k', (lease) => assert.ok(lease.fence > fence + 2n ** 36n))
      await assertExclusion(first, second)
      await assertExclusion(second, first)
      await assertTurns([first, second])
    }
    // The releases have pruned the tables meanwhile.
    await before.first.run('new', WAIT, (lease) => assert.ok(lease.fence > fence + 2n ** 36n))
  })

  promotionChecks(open, promote)
}
