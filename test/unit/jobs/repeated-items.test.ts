/** What the history says about items of `guard.each()` that a run tries twice, or that fail after their commit. */
import assert from 'node:assert/strict'
import { DatabaseSync } from 'node:sqlite'
import { test } from 'node:test'
import { sqliteGuard } from '../../../src/fencing/index.js'
import { createLeases } from '../../../src/index.js'
import { memoryStore } from '../../../src/stores/memory.js'

const IDS = [1, 2, 3, 4, 5]
const TIME = new Date(Math.floor(Date.now() / 1_000) * 1_000)
const newGuard = () => sqliteGuard(new DatabaseSync(':memory:'))

/** Runs the work as a job, and returns its entry. `bill` resolves even if the items in `bad` fail. */
async function entryOf(work) {
  await using leases = createLeases(memoryStore())
  const first = newGuard()
  const run = leases.once('job', { slot: TIME, recordErrors: true }, (lease) => {
    const each = (ids, item, guard = first, id: unknown = { plannedAt: TIME }) =>
      guard.each(lease, id, ids, { step: (step) => step }, item)
    const bill = (ids, bad, ...rest) =>
      each(ids, (id, commit) => (bad.includes(id) ? assert.fail('down') : commit()), ...rest).catch(() => {})
    return work(bill, each)
  })
  await run.catch(() => {})
  const [{ progress, failedSteps, ...rest }] = (await leases.history('job')).runs
  return { ...rest, counts: Object.values(progress), steps: failedSteps?.flatMap(({ steps }) => steps) }
}

test('an item that the run tries again counts once, with its last outcome', async () => {
  for (const [again, bad, counts, steps] of [
    [IDS, [], [5, 0, 0, 5], undefined],
    [IDS, [4], [4, 0, 1, 5], ['4']],
    [[2], [], [4, 0, 1, 5], ['4']],
    [IDS.values(), [2], [4, 0, 1, 5], ['2']],
  ]) {
    const entry = await entryOf((bill) => bill(IDS, [2, 4]).then(() => bill(again, bad)))
    assert.deepEqual([entry.counts, entry.steps], [counts, steps])
  }
})

test('the same step in another database, or under another name, is another item', async () => {
  for (const other of [[newGuard()], [undefined, 'mail']]) {
    const { counts, steps } = await entryOf((bill) => bill(IDS, [2]).then(() => bill(IDS, [], ...other)))
    assert.deepEqual([counts, steps], [[9, 0, 1, 10], ['2']])
  }
})

test('a run is marked as committed although each item has failed after its commit', async () => {
  const entry = await entryOf((_bill, each) => each(IDS, (_id, commit) => commit().then(() => assert.fail('no mail'))))
  assert.deepEqual([entry.outcome, entry.counts, entry.committed], ['failed', [0, 0, 5, 5], true])
})
