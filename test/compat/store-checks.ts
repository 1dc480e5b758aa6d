/** What must hold while the previous release and the current version use one store, as during a rolling upgrade. */
import assert from 'node:assert/strict'
import { randomUUID } from 'node:crypto'
import { test } from 'node:test'
import type { Leases, Store, StoreTraits } from '../../src/index.js'
import { plainClaim } from '../support/core/claims.js'
import { until } from '../support/waiting/until.js'
import { historyChecks } from './history-checks.js'
import { assertExclusion, assertTurns, listKeys, type OpenStore, openPair, type Pair, pairTest } from './pair.js'
import { patternChecks } from './pattern-checks.js'
import { storedDataChecks } from './stored-data-checks.js'
import { BOTH_ORDERS, current, orderName, previous, type ReleaseNumber } from './versions.js'

export interface StoreCheckOptions {
  /** The first release that has the store. */
  readonly since?: ReleaseNumber
  /** False for a store on which a client that always has another waiter can keep the key. */
  readonly takesTurns?: boolean
  /** The store's URL, for `connect()`. */
  readonly url?: (site: string) => string | string[]
  /** Counts the queued waiters, for a store whose `inspect` does not list them. */
  readonly countWaiters?: () => Promise<number>
}

/** A plain lease must ignore the record of `once()`, and leave it intact. */
async function assertOnce(newer: Leases, older: Leases, { listsNames }: StoreTraits): Promise<void> {
  assert.deepEqual(await newer.once('k', { slot: 'a' }, () => older.tryAcquire('k')), { ran: true, value: null })
  await older.run('k', async () => {
    if (listsNames) assert.deepEqual(await listKeys(older), ['k'])
    assert.deepEqual(await newer.once('k', { slot: 'b' }, () => {}), { ran: false, reason: 'held' })
  })
  // Waits for the release to take effect everywhere.
  await newer.run('k', () => {})
  assert.deepEqual(await newer.once('k', { slot: 'a' }, () => {}), { ran: false, reason: 'done', outcome: 'succeeded' })
}

/** A release must treat an adopted lease like any other. */
async function assertAdoption(newer: Leases, older: Leases): Promise<void> {
  const token = await newer.run('adopted', (lease) => lease.detach())
  const waiter = older.run('adopted', { waitMs: 25_000 }, ({ fence }) => fence)
  const lease = await newer.adopt(token, { label: 'adopter' })
  assert.equal(await older.tryAcquire(lease.key), null)
  // A quorum's slowest member may not have the new label yet.
  await until('the adopter is shown with its token', async () => {
    const holding = await older.inspect(lease.key)
    return holding?.fence === lease.fence && holding.label === 'adopter'
  })
  await lease.renew()
  await older.revoke(lease.key)
  await assert.rejects(lease.renew(), { reason: 'revoked' })
  await lease.release()
  assert.ok((await waiter) > lease.fence)
}

export function storeChecks(
  open: OpenStore,
  { since, url, countWaiters, takesTurns = true }: StoreCheckOptions = {},
): void {
  const newerFirst = [[current, previous]] as const
  // This comes first, so that the other checks run on a server where both features have been used.
  pairTest(open, newerFirst, 'SECOND keeps working where FIRST uses once and adopt', async (pair) => {
    await assertOnce(pair.first, pair.second, pair.traits)
    if (pair.traits.detachable) await assertAdoption(pair.first, pair.second)
  })

  if (takesTurns) {
    pairTest(open, newerFirst, 'FIRST and SECOND both get turns under contention', ({ first, second }) =>
      assertTurns([first, second]),
    )
  }

  for (const order of BOTH_ORDERS) {
    const check = (name: string, run: (pair: Pair) => Promise<void>) =>
      pairTest(open, [order], `FIRST holds, SECOND ${name}`, run)

    check('is excluded, then gets a greater fence', ({ first, second }) => assertExclusion(first, second))

    check('waits in the same queue', async ({ first, second, traits, connect }) => {
      const holder = await first.acquire('k')
      const queueLength = countWaiters ?? (async () => (await first.inspect('k'))?.waiters?.length)
      const hasQueue = traits.scope === 'network' && traits.wakeup !== 'poll'
      const served: number[] = []
      const waiting: Promise<void>[] = []
      let previous = holder
      // On MySQL, the waiters of one client share a queue entry.
      const waiters = [second, await connect(order[0]), await connect(order[1])]
      for (const [index, leases] of waiters.entries()) {
        waiting.push(
          leases.run('k', { waitMs: 25_000 }, async (lease) => {
            assert.equal(previous.held, false)
            assert.ok(lease.fence > previous.fence)
            previous = lease
            served.push(index)
            await lease.renew()
          }),
        )
        if (hasQueue) await until(`waiter ${index} is queued`, async () => (await queueLength()) === index + 1)
      }
      await holder.release()
      await Promise.all(waiting)
      assert.deepEqual(traits.order === 'fifo' ? served : served.toSorted(), [0, 1, 2])
    })

    check('inspects and lists the lease', ({ first, second, traits }) =>
      first.run('a/b:c', async ({ key, fence }) => {
        const holding = await second.inspect(key)
        assert.equal(holding?.state, 'held')
        // MySQL shows other clients neither the name, the fence nor the label.
        if (!traits.listsNames) return
        assert.deepEqual([holding.fence, holding.label], [fence, order[0].name])
        assert.deepEqual(await listKeys(second, 'a/'), [key])
      }),
    )

    check('revokes the lease', async ({ first, second, traits }) => {
      for (const force of traits.revoke === 'force-only' ? [true] : [false, true]) {
        const lease = await first.acquire('k')
        assert.notEqual((await second.revoke('k', { force })).kind, 'absent')
        await until('the holder sees the loss', () =>
          lease.renew().then(
            () => false,
            () => lease.signal.aborted,
          ),
        )
        if (!force) assert.equal(lease.signal.reason.reason, 'revoked')
        await lease.release()
        await second.run('k', ({ fence }) => assert.ok(fence > lease.fence))
      }
    })

    test(`${order[1].name} respects the fence floor and the tombstone left by ${order[0].name}`, async (t) => {
      const [first, second] = [await open(order[0], orderName(order)), await open(order[1], orderName(order))]
      t.after(() => Promise.all([first.close(), second.close()]))
      const call = { signal: new AbortController().signal }
      const key = { namespace: randomUUID(), name: 'k' }
      const ttlMs = Math.min(30_000, first.traits.ttlMaxMs)
      const cycle = async (store: Store, fenceFloor: bigint, keepMs: number) => {
        const claim = plainClaim(randomUUID(), { key, ttlMs, fenceFloor })
        const outcome = await store.acquire(claim, call)
        assert.ok(outcome.kind === 'granted')
        await store.release(claim, { ...call, keepMs })
        return outcome.fence
      }
      // Fences that follow a clock would grow even if the versions kept separate counters; a raised one would not.
      const base = await cycle(first, 0n, 0)
      const raised = first.traits.fenceFloor ? await cycle(first, base + 10_000_000n, 0) : base
      assert.ok((await cycle(second, 0n, 0)) > raised)
      if (!first.traits.lockDelay) return
      await cycle(first, 0n, 20_000)
      assert.equal((await second.inspect(key, call))?.state, 'kept')
      assert.equal((await second.acquire(plainClaim(randomUUID(), { key, ttlMs }), call)).kind, 'held')
    })
  }

  pairTest(open, BOTH_ORDERS, 'FIRST holds, and both versions check the store at once', ({ first, second }) =>
    first.run('k', async (lease) => {
      for (const { readyInMs } of await Promise.all([first.check(), second.check()])) assert.equal(readyInMs, 0)
      await lease.renew()
    }),
  )

  patternChecks(open)
  historyChecks(open)
  storedDataChecks(open, since, url)

  for (const order of url ? BOTH_ORDERS : []) {
    test(`${order[0].name} opens the store itself, ${order[1].name} finds it by its URL`, async (t) => {
      const { first, namespace } = await openPair(t, open, order)
      const second = await (await order[1].load('./connect')).connect(url?.(orderName(order)), { namespace })
      t.after(() => second.close())
      await assertExclusion(first, second)
    })
  }
}
