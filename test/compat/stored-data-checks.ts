/** What must hold on each store after a release has written to it and stopped. */
import assert from 'node:assert/strict'
import { randomUUID } from 'node:crypto'
import { type TestContext, test } from 'node:test'
import type { Leases } from '../../src/index.js'
import { hold, plainClaim } from '../support/core/claims.js'
import { JOBS, listJobs } from './history-checks.js'
import { KEYS, listKeys, type OpenStore, upgradeTest, WAIT } from './pair.js'
import { runSlot } from './pattern-checks.js'
import { current, orderName, type ReleaseNumber, releasesSince, type Version } from './versions.js'

const YEAR_MS = 365 * 86_400_000
const fail = () => Promise.reject(new RangeError('the work failed'))

/** Takes every permit, and returns the fence of each by its key. A key over 1,000 bytes is replaced by its hash. */
async function permitFences(leases: Leases): Promise<Map<string, bigint>> {
  const semaphores = ['permits', '\u00e9'.repeat(501)].map((key) => leases.semaphore(key, { limit: 2 }))
  const permits = []
  for (const semaphore of [...semaphores, ...semaphores]) permits.push(await semaphore.acquire(WAIT))
  await Promise.all(permits.map((permit) => permit.release()))
  return new Map(permits.map(({ key, fence }) => [key, fence]))
}

/** Uses the stores directly, because a `Leases` releases what it holds when it is closed. */
async function assertLeftovers(t: TestContext, open: OpenStore, release: Version): Promise<void> {
  const [site, namespace] = [orderName([release, current]), randomUUID()]
  const call = { signal: t.signal }
  const old = await open(release, site)
  t.after(() => old.close())
  const ttlMs = Math.min(30_000, old.traits.ttlMaxMs)
  const claim = (name: string, fenceFloor = 0n) =>
    plainClaim(randomUUID(), { key: { namespace, name }, ttlMs, fenceFloor, label: 'old' })
  const cycle = async (name: string, fenceFloor: bigint, keepMs: number) => {
    const held = await hold(old, claim(name, fenceFloor))
    await old.release(held, { ...call, keepMs })
    return held.fence
  }
  // Fences that follow a clock would grow even if the versions kept separate counters; a raised one would not.
  const base = await cycle('raised', 0n, 0)
  const raised = old.traits.fenceFloor ? await cycle('raised', base + 60_000_000n, 0) : base
  if (old.traits.lockDelay) await cycle('kept', 0n, 20_000)
  const abandoned = await hold(old, claim('abandoned'))
  await old.close()

  const store = await open(current, site)
  const leases = (await current.load('.')).createLeases(store, { namespace, ttlMs })
  t.after(() => leases.close().finally(() => store.close()))
  await leases.run('raised', WAIT, ({ fence }) => assert.ok(fence > raised))
  if (old.traits.lockDelay) {
    assert.equal((await leases.inspect('kept'))?.state, 'kept')
    assert.equal(await leases.tryAcquire('kept'), null)
  }
  // On the other stores, a lease ends with its session.
  if (store.traits.detachable) {
    const holding = await leases.inspect('abandoned')
    assert.deepEqual([holding?.state, holding?.fence, holding?.label], ['held', abandoned.fence, 'old'])
    assert.deepEqual(await listKeys(leases, 'aban'), ['abandoned'])
    assert.equal(await leases.tryAcquire('abandoned'), null)
    await leases.revoke('abandoned', { force: true })
  }
  await leases.run('abandoned', WAIT, ({ fence }) => assert.ok(fence > abandoned.fence))
}

export function storedDataChecks(
  open: OpenStore,
  since?: ReleaseNumber,
  url?: (site: string) => string | string[],
): void {
  const releases = releasesSince(since)
  const withStore = (first: ReleaseNumber) => releasesSince(releases[0].isAtLeast(first) ? since : first)

  for (const release of releases)
    test(`current finds the raised fence, the tombstone and the abandoned lease of ${release.name}`, (t) =>
      assertLeftovers(t, open, release))

  upgradeTest(open, releases, 'current continues the fences of OLD', async ({ old, upgrade }) => {
    const fences = new Map<string, bigint>()
    // The table stores treat a key differently once it has been leased many times.
    for (const key of [...KEYS, ...Array(6).fill('busy')]) fences.set(key, await old.run(key, WAIT, (l) => l.fence))
    const leases = await upgrade()
    for (const [key, last] of fences) await leases.run(key, WAIT, ({ fence }) => assert.ok(fence > last, key))
  })

  upgradeTest(open, withStore('0.2.0'), 'current reads the slots and permits of OLD', async ({ old, upgrade }) => {
    const slots = ['a', new Date(2_000), { everyMs: YEAR_MS }]
    for (const key of KEYS) assert.equal(await runSlot(old, key, key), 'ran')
    for (const slot of slots) assert.equal(await runSlot(old, 'slots', slot), 'ran')
    const retry = { slot: 'a', retry: true, ...WAIT }
    await assert.rejects(old.once('failed', retry, fail), /the work failed/)
    const before = await permitFences(old)

    const leases = await upgrade()
    for (const key of KEYS) assert.equal(await runSlot(leases, key, key), 'done', key)
    for (const slot of ['b', new Date(1_000)]) assert.equal(await runSlot(leases, 'slots', slot), 'ran')
    for (const slot of slots) assert.equal(await runSlot(leases, 'slots', slot), 'done')
    assert.equal((await leases.once('failed', retry, () => {})).ran, true)
    const after = await permitFences(leases)
    for (const [key, fence] of before) assert.ok(after.get(key) > fence, key)
  })

  upgradeTest(open, withStore('0.2.0'), 'current adopts what OLD has detached', async ({ old, upgrade, traits }) => {
    const key = 'na\u00efve "\u{1f512}"'
    if (!traits.detachable)
      return old.run(key, (lease) => assert.rejects(async () => lease.detach(), { code: 'ERR_LEASE_UNSUPPORTED' }))
    const original = await old.acquire(key, { ttlMs: 28_000 })
    const token = await original.detach()
    const leases = await upgrade()
    const adopted = await leases.adopt(token)
    assert.deepEqual([adopted.key, adopted.fence, adopted.ttlMs], [key, original.fence, 28_000])
    await adopted.renew()
    assert.equal(await adopted.release(), 'released')
  })

  const title = 'current lists, extends and clears the histories of OLD'
  upgradeTest(open, withStore('0.3.0'), title, async ({ old, upgrade, release }) => {
    for (const key of JOBS) {
      await runSlot(old, key, 'a')
      await assert.rejects(old.once(key, { slot: 'b', ...WAIT }, fail), /the work failed/)
    }
    const leases = await upgrade()
    assert.deepEqual(await listJobs(leases), JOBS)
    for (const key of JOBS) {
      assert.equal(await runSlot(leases, key, 'c'), 'ran')
      const runs = (await leases.history(key))?.runs.map(({ slot, outcome, label }) => `${slot} ${outcome} ${label}`)
      assert.deepEqual(runs, ['c succeeded current', `b failed ${release.name}`, `a succeeded ${release.name}`])
    }
    assert.equal(await leases.clearHistory(JOBS[0]), true)
    assert.deepEqual([await listJobs(leases), await runSlot(leases, JOBS[0], 'a')], [JOBS.slice(1), 'done'])
  })

  upgradeTest(open, withStore('0.4.0'), 'current obeys and ends the pauses of OLD', async ({ old, upgrade }) => {
    const pauses = new Map<string, unknown>()
    for (const key of JOBS) {
      await runSlot(old, key, 'a')
      pauses.set(key, await old.pauseJob(key, { reason: JOBS[1] }))
    }
    const leases = await upgrade()
    for (const [key, pause] of pauses) {
      assert.deepEqual([await runSlot(leases, key, 'b'), (await leases.history(key))?.pause], ['paused', pause])
      assert.deepEqual([await leases.resumeJob(key), await runSlot(leases, key, 'b')], [true, 'ran'])
    }
  })

  for (const release of url ? withStore('0.2.0') : [])
    test(`a URL leads current to what ${release.name} has stored under it`, async () => {
      const [place, options] = [url(orderName([release, current])), { namespace: randomUUID() }]
      const outcomes = []
      for (const version of [release, current]) {
        await using leases = await (await version.load('./connect')).connect(place, options)
        outcomes.push(await runSlot(leases, 'k', 'a'))
      }
      assert.deepEqual(outcomes, ['ran', 'done'])
    })
}
