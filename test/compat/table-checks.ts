/** What must hold when two versions share the tables of the PostgreSQL or MySQL table store. */
import assert from 'node:assert/strict'
import { randomUUID } from 'node:crypto'
import { test } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import type { Leases, Store } from '../../src/index.js'
import type { Claim } from '../../src/store.js'
import { tcpProxy } from '../../src/verification/faults/index.js'
import { hold, plainClaim } from '../support/core/claims.js'
import { until } from '../support/waiting/until.js'
import {
  assertExclusion,
  assertTurns,
  listKeys,
  type OpenStore,
  openClient,
  openPair,
  pairTest,
  upgradeTest,
  WAIT,
} from './pair.js'
import { runSlot } from './pattern-checks.js'
import { promotionChecks } from './promotion-checks.js'
import { storeChecks } from './store-checks.js'
import { BOTH_ORDERS, current, orderName, previous, releaseOf, releasesSince, type Version } from './versions.js'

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

/** Its fence is far ahead of the server's clock, so only stored state can keep later ones above it. */
const expiringClaim = (fence: bigint): Claim =>
  plainClaim(randomUUID(), {
    key: { namespace: 'default', name: randomUUID() },
    ttlMs: 100,
    fenceFloor: fence + 10n ** 12n,
  })

export function tableChecks({ open, port, url, openRestricted, countRows, promote }: Tables): void {
  storeChecks(open, { since: '0.2.0', url })

  for (const order of BOTH_ORDERS) {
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

  pairTest(open, BOTH_ORDERS, 'SECOND takes a key that FIRST has leased many times', async (pair) => {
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

  async function grantOnce(version: Version, site: string, claim: Claim): Promise<bigint> {
    const store = await open(version, site)
    return (await hold(store, claim).finally(() => store.close())).fence
  }

  const untilPruned = (site: string, { key }: Claim, connect: () => Promise<Leases>) =>
    until('the expired row is pruned', async () => {
      // A store prunes leases and records after its first write.
      const pruning = await connect()
      await runSlot(pruning, 'other', randomUUID()).finally(() => pruning.close())
      return (await countRows(site, key.name)) === 0
    })

  pairTest(open, BOTH_ORDERS, 'SECOND prunes only what FIRST no longer needs', async (pair) => {
    const { first, order } = pair
    const held = await first.acquire('held')
    const revoked = await first.acquire('revoked', { heartbeat: false })
    await first.revoke('revoked')
    await first.run('kept', { minHoldMs: 60_000 }, () => {})
    await runSlot(first, 'recorded', 'a')

    const site = orderName(order)
    const claim = expiringClaim(held.fence)
    const expired = await grantOnce(order[0], site, claim)
    await untilPruned(site, claim, () => pair.connect(order[1]))

    await held.renew()
    assert.deepEqual(await listKeys(first), ['held', 'kept', 'revoked'])
    assert.equal(await runSlot(first, 'recorded', 'a'), 'done')
    assert.ok((await grantOnce(order[0], site, { ...claim, fenceFloor: 0n })) > expired, 'pruning lost the fence')
    await Promise.all([held.release(), revoked.release()])
  })

  upgradeTest(open, releasesSince('0.2.0'), 'current prunes only what is obsolete of the rows of OLD', async (pair) => {
    const { old, release, upgrade } = pair
    const token = await old.run('held', (lease) => lease.detach())
    await old.run('kept', { minHoldMs: 60_000 }, () => {})
    await runSlot(old, 'recorded', 'a')
    const site = orderName([release, current])
    const claim = expiringClaim(await old.run('free', ({ fence }) => fence))
    const expired = await grantOnce(release, site, claim)

    const leases = await upgrade()
    await untilPruned(site, claim, async () => (await openClient(pair.t, open, current, site)).leases)
    assert.deepEqual([await listKeys(leases), await runSlot(leases, 'recorded', 'a')], [['held', 'kept'], 'done'])
    assert.ok((await grantOnce(current, site, { ...claim, fenceFloor: 0n })) > expired, 'pruning lost the fence')
    await (await leases.adopt(token)).release()
  })

  for (const release of releasesSince('0.2.0')) {
    test(`current uses the tables of ${release.name} without the right to create or alter any`, async (t) => {
      const site = `restricted_${release.name}`
      const old = await openClient(t, open, release, site)
      await runSlot(old.leases, 'k', 'a')
      await old.close()
      const store = await openRestricted(site)
      const { leases } = await openClient(t, async () => store, current, site, old.namespace)
      assert.deepEqual([await runSlot(leases, 'k', 'a'), await runSlot(leases, 'k', 'b')], ['done', 'ran'])
      const { leases: other } = await openClient(
        t,
        open,
        release === previous ? previous : current,
        site,
        old.namespace,
      )
      await assertExclusion(leases, other)
      await assertTurns([leases, other])
    })
  }

  promotionChecks(open, promote)

  test('current waits after a promotion that 0.9.5 was the first to record', async (t) => {
    const old = releaseOf('0.9.5')
    const grant = async (version: Version) => {
      const { leases, close } = await openClient(t, open, version, 'recorded')
      await leases.run('k', WAIT, () => {}).finally(close)
    }
    // The time of the first promotion must not count for the second.
    for (const version of [current, old]) {
      await grant(current)
      await promote()
      await grant(version)
    }
    const { connect } = await current.load('./connect')
    const codes: string[] = []
    const waiting = new AbortController()
    const onWarning = ({ code, message }) => /was promoted/.test(message) && codes.push(code) && waiting.abort()
    const untrusting = url('recorded').replace('trust-restart=yes&', '')
    await using leases = await connect(untrusting, { onWarning, ttlMs: 30_000 })
    await assert.rejects(leases.acquire('k', { signal: waiting.signal }))
    assert.deepEqual(codes, ['HOLDFAST_RESTART_GRACE'])
  })
}
