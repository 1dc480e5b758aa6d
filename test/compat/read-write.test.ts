/** Read-write leases and groups of permits consist of ordinary leases, so one store stands for all. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { checkReadWrite, checkSeveralPermits } from '../support/checks/shared-lease-checks.js'
import { until } from '../support/waiting/until.js'
import { type OpenStore, pairTest, upgradeTest, WAIT } from './pair.js'
import { refusal } from './pattern-checks.js'
import { assertPreserved } from './snapshot.js'
import { BOTH_ORDERS, current, releasesSince } from './versions.js'

const server = (await current.load('./memory')).memoryServer()
const open: OpenStore = async () => server.connect()

/** The slots and the collector of a key that is longer than 980 bytes are named after its hash. */
const KEYS = ['k', '\u00e9'.repeat(490), `${'\u00e9'.repeat(490)}x`]

pairTest(open, BOTH_ORDERS, 'FIRST reads, SECOND reads too and then waits to write', async (pair) => {
  for (const key of KEYS) {
    const [first, second] = [pair.first.readWrite(key), pair.second.readWrite(key)]
    const reader = await first.read.acquire()
    await second.read.run({ waitMs: 0 }, () => {})
    assert.equal(await second.write.tryAcquire(), null, 'a writer overlaps a reader')

    const refused = refusal(pair.second)
    const waiting = second.write.acquire(WAIT)
    await refused
    const latecomer = await pair.connect(pair.order[0])
    assert.equal(await latecomer.readWrite(key).read.tryAcquire(), null, 'a reader overtakes a waiting writer')
    await reader.release()

    const writer = await waiting
    assert.deepEqual([await first.read.tryAcquire(), await first.write.tryAcquire()], [null, null])
    await writer.release()
    await first.write.run(WAIT, ({ fence }) => assert.ok(fence > writer.fence))
  }
})

pairTest(open, BOTH_ORDERS, 'FIRST and SECOND both read and write under load', ({ first, second }) =>
  checkReadWrite([first, second]),
)

pairTest(open, BOTH_ORDERS, 'a fenced reader of SECOND ranks between writers of FIRST', async (pair) => {
  for (const key of KEYS) {
    const [first, second] = [pair.first, pair.second].map((leases) => leases.readWrite(key, { fencedReads: true }))
    const earlier = await first.write.run(({ fence }) => fence)
    const readers = await Promise.all([second.read.tryAcquire(), first.read.tryAcquire()])
    assert.ok(readers.every(Boolean), 'one reader refuses another')
    assert.equal(await first.write.tryAcquire(), null, 'a writer overlaps a reader')
    await Promise.all(readers.map((reader) => reader.release()))
    const later = await first.write.run(WAIT, ({ fence }) => fence)
    for (const { readFence } of readers) assert.ok(earlier < readFence && readFence < later)
  }
})

pairTest(open, BOTH_ORDERS, 'FIRST and SECOND take 3 of 5 permits in turn', async (pair) =>
  checkSeveralPermits([pair.first, pair.second], await pair.connect(pair.order[0])),
)

/** A release leaves its leases in the store, as if it had crashed. */
const openCrashing: OpenStore = async (version) =>
  Object.assign(
    server.connect(),
    version !== current && { release: async () => ({ kind: 'released' }), async close() {} },
  )

upgradeTest(
  openCrashing,
  releasesSince('0.3.0'),
  'current respects the readers, writers and permits that OLD left',
  async (pair) => {
    for (const key of KEYS) await pair.old.readWrite(key).read.run(() => {})
    await pair.old.readWrite('written').write.run(() => {})
    await pair.old.semaphore('permits', { limit: 5 }).runMany(3, () => {})
    const leases = await pair.upgrade()
    for (const key of KEYS) {
      await leases.readWrite(key).read.run({ waitMs: 0 }, () => {})
      assert.equal(await leases.readWrite(key).write.tryAcquire(), null, 'a writer overlaps a reader')
    }
    assert.equal(await leases.readWrite('written').read.tryAcquire(), null, 'a reader overlaps a writer')
    const semaphore = leases.semaphore('permits', { limit: 5 })
    const permits = [await semaphore.tryAcquire(), await semaphore.tryAcquire(), await semaphore.tryAcquire()]
    assert.deepEqual(permits.map(Boolean), [true, true, false])
    await Promise.all(permits.map((permit) => permit?.release()))
  },
)

upgradeTest(open, releasesSince('0.4.0'), 'a writer ranks above the fenced readers of OLD', async (pair) => {
  const fenced = { fencedReads: true }
  const readFence = await pair.old.readWrite('k', fenced).read.run((reader) => reader.readFence)
  await (await pair.upgrade()).readWrite('k', fenced).write.run(WAIT, ({ fence }) => assert.ok(fence > readFence))
})

test('the keys and labels of readers, writers and collectors', (t) =>
  assertPreserved(/^k as holdfast-reader$.*^k#holdfast-collector as caller$/ms, async (version) => {
    const facts: string[] = []
    const own = (await version.load('./memory')).memoryServer()
    const { createLeases } = await version.load('.')
    const connect = () => {
      const store = own.connect()
      const acquire = store.acquire.bind(store)
      store.acquire = (claim, call) => {
        // A reader and a caller of single permits choose their slot at random.
        if (claim.label !== 'caller' || !/#holdfast-(?:readers|permit)/.test(claim.key.name))
          facts.push(`${claim.key.name} as ${claim.label}`)
        return acquire(claim, call)
      }
      const leases = createLeases(store, { label: 'caller' })
      t.after(() => leases.close())
      return leases
    }
    const [holder, waiter] = [connect(), connect()]
    const waitBehind = async (held: { release(): Promise<unknown> }, wait: () => Promise<unknown>, label: RegExp) => {
      const start = facts.length
      const waiting = wait()
      await until('the caller waits', async () => facts.slice(start).some((fact) => label.test(fact)))
      await Promise.all([held.release(), waiting])
    }
    for (const key of KEYS) {
      const read = () => waiter.readWrite(key).read.run(WAIT, () => {})
      await waitBehind(await holder.readWrite(key).write.acquire(), read, / as (?!caller)/)
      const collect = () => waiter.semaphore(key, { limit: 2 }).runMany(2, WAIT, () => {})
      await waitBehind(await holder.acquire(key), collect, /#/)
    }
    return facts
  }))
