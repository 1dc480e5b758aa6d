/** What `guard.each()` promises on every client. It is a part of `contract.ts`. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import { isStaleFence } from '../../../src/fencing/index.js'
import { testLeases } from '../../../src/verification/testing/index.js'
import { watchWarnings } from '../fencing/warnings.js'
import { until } from '../waiting/until.js'

const DAY_MS = 86_400_000
const run = { plannedAt: new Date(), attempt: 1 }
const SKIPPED = { ran: false }
const never = () => assert.fail('the work ran again')
const range = (length: number) => Array.from({ length }, (_, index) => index)
const step = (item) => item

export function eachContract(context) {
  const { name, dialect, table, sql, isSerializable, setUp, inPlain, client, requests, failCommit } = context
  test('each() shares its markers with once(), and a retry calls only the items that failed', async (t) => {
    const warnings = watchWarnings(t)
    const { guard, lease, next, add, balance } = await setUp()
    for (const [id, idOf] of [
      [run, (step) => ({ ...run, step })],
      ['backfill', (step) => `backfill:${step}`],
    ]) {
      const items = [1, 2, 3, "'", '\\"', '?$1', 'é', 'É']
      await guard.once({ ...lease }, idOf(3), add)
      const failing = async (tx) => void [await add(tx), assert.fail('declined')]
      await assert.rejects(
        guard.each({ ...lease }, id, items, { step, concurrency: 4 }, (item, commit) =>
          commit(item === 2 ? failing : add),
        ),
        { code: 'ERR_STEPS_FAILED', done: 6, skipped: 1, failed: 1, message: /"2".*declined/ },
      )
      const retry = (item, commit) => (item === 2 ? commit(add) : never())
      assert.deepEqual(await guard.each({ ...lease }, id, items, { step }, retry), { done: 1, skipped: 7 })
      for (const item of items) assert.deepEqual(await guard.once({ ...lease }, idOf(item), never), SKIPPED)
    }
    await guard.advance(next)
    await assert.rejects(guard.each(lease, run, ['new'], { step }, never), isStaleFence)
    assert.deepEqual([await balance(), warnings], [16, []])
  })

  test(`the transactions of each() ${isSerializable ? 'take turns' : 'overlap'}`, async () => {
    const { guard, lease } = await setUp()
    const accounts = await Promise.all(range(3).map(() => setUp()))
    let [open, most] = [0, 0]
    await guard.each(lease, run, accounts, { step: ({ id }) => id, concurrency: 3 }, ({ add }, commit) =>
      commit(async (tx) => {
        most = Math.max(most, ++open)
        await add(tx)
        if (!isSerializable) await until('all three are open', async () => most === 3)
        open--
      }),
    )
    assert.deepEqual(
      [most, await Promise.all(accounts.map(({ balance }) => balance()))],
      [isSerializable ? 1 : 3, [1, 1, 1]],
    )
  })

  if (!isSerializable)
    test('after a deadlock, the steps of each() take turns until a call under that name has succeeded', async () => {
      const { guard, lease } = await setUp()
      const accounts = [await setUp(), await setUp()]
      const each = (items, work) => guard.each({ ...lease }, 'transfers', items, { step, concurrency: 2 }, work)
      let [locked, open, most] = [0, 0, 0]
      async function transfer(tx, item) {
        await accounts[item % 2].add(tx)
        // The first two steps each hold one account before they ask for the other.
        if (++locked < 2) await until('both have a lock', async () => locked >= 2)
        await accounts[1 - (item % 2)].add(tx)
      }
      const work = (item, commit) =>
        commit(async (tx) => {
          most = Math.max(most, ++open)
          await transfer(tx, item).finally(() => open--)
        })
      await assert.rejects(each(range(8), work), { done: 7, failed: 1 })
      most = 0
      assert.deepEqual([await each(range(12), work), most], [{ done: 5, skipped: 7 }, 1])
      assert.deepEqual(await Promise.all(accounts.map(({ balance }) => balance())), [12, 12])
      await each([12, 13], (_, commit) => commit((_tx) => ++open && until('both are open', async () => open === 2)))
    })

  test("no step of each() commits after a later holder's advance(), and the later holder does the rest", async () => {
    const { guard, lease, next, add, balance } = await setUp()
    const inStep = Promise.withResolvers<void>()
    const seen = inStep.promise.then(() => guard.advance(next)).then(balance)
    let calls = 0
    const former = guard.each(lease, run, range(20), { step, concurrency: 2 }, async (item, commit) => {
      calls++
      if (item > 3) await seen
      await commit(async (tx) => {
        if (item === 3) inStep.resolve()
        await add(tx)
      })
    })
    await assert.rejects(former, isStaleFence)
    const done = await seen
    assert.equal(await balance(), done)
    assert.ok(calls <= 6, `${calls} calls`)
    const result = await guard.each(next, run, range(20), { step, concurrency: 2 }, (_, commit) => commit(add))
    assert.deepEqual([result, await balance()], [{ done: 20 - done, skipped: done }, 20])
  })

  test('each() commits nothing once its lease is lost', async (t) => {
    const { guard, key, add, balance } = await setUp()
    const { leases, lose, close } = testLeases()
    t.after(close)
    const lease = await leases.acquire(key)
    const work = (item, commit) => commit(async (tx) => void [await add(tx), item === 1 && (await lose(key))])
    await assert.rejects(guard.each(lease, run, range(5), { step }, work), (error) => error === lease.signal.reason)
    await lease.release()
    assert.equal(await balance(), 1)
  })

  test('each() learns that a step has committed if the reply is lost', async (t) => {
    const warnings = watchWarnings(t)
    t.mock.method(console, 'warn', () => {})
    const { guard, lease, add, balance } = await setUp()
    const work = (item, commit) =>
      commit(async (tx) => void [await add(tx), item === 1 && failCommit('loses the reply')])
    assert.deepEqual(await guard.each(lease, run, range(3), { step }, work), { done: 3, skipped: 0 })
    assert.deepEqual([await balance(), warnings], [3, ['HOLDFAST_COMMIT_ERROR']])
  })

  test('each() never counts a step as done that has committed early', async () => {
    const { guard, lease, add } = await setUp()
    const attempt = (work) => guard.each(lease, run, [1], { step }, work)
    const early = async (tx) => void [await add(tx), await client().raw(tx, 'COMMIT')]
    await assert.rejects(
      attempt((_, commit) => commit(early)),
      { failed: 1 },
    )
    if (dialect === 'mysql')
      await assert.rejects(attempt(never), ({ errors }) => errors[0].code === 'ERR_ONCE_UNFINISHED')
    else assert.deepEqual(await attempt((_, commit) => commit(add)), { done: 1, skipped: 0 })
  })

  if (dialect === 'postgres')
    test('a retry of each() skips 2,000 items in at most 30 round trips', async () => {
      const { guard, lease } = await setUp()
      await guard.each({ ...lease }, run, ['first'], { step }, (_, commit) => commit())
      const prefix = `holdfast:once:["default","${lease.key}"]:time:${run.plannedAt.toISOString()}:`
      await sql(`INSERT INTO ${table} SELECT '${prefix}' || n, '', ${Date.now()} FROM generate_series(0, 1999) AS n`)
      const before = requests()
      assert.deepEqual(await guard.each(lease, run, range(2_000), { step }, never), { done: 0, skipped: 2_000 })
      assert.ok(requests() - before <= 30, `${requests() - before} round trips`)
    })

  test('each() fails inside a transaction that its lease has joined, and works after it', async () => {
    const { guard, lease, add, balance } = await setUp()
    const each = () => guard.each(lease, run, [1], { step }, (_, commit) => commit(add))
    await assert.rejects(
      inPlain((tx) => guard.join(tx).write(lease, each)),
      /would deadlock/,
    )
    await assert.rejects(
      inPlain((tx) => guard.join(tx).write(lease, add).then(each)),
      /call each\(\) outside/,
    )
    await inPlain((tx) => guard.join(tx).write(lease, add))
    assert.deepEqual([await each(), await balance()], [{ done: 1, skipped: 0 }, 2])
  })

  if (dialect === 'mysql' && name === 'the driver')
    test('each() does not take a slow write for a joined transaction that has ended', async () => {
      const { guard, lease, add, balance } = await setUp()
      await inPlain((tx) => guard.join(tx).write(lease, add))
      const started = Promise.withResolvers<void>()
      const writing = guard.write(lease, () => sleep(1_500, started.resolve()))
      await started.promise
      await Promise.all([writing, guard.each(lease, run, [1], { step }, (_, commit) => commit(add))])
      assert.equal(await balance(), 2)
    })

  test("a service may join the transaction of a step, or commit the step's marker in its own", async () => {
    const { guard, lease, add, balance } = await setUp()
    const work = async (item, commit) => {
      if (item < 4) return commit((tx) => guard.join(tx).write(lease, add))
      if (item < 8) return commit((tx) => guard.join(tx).once(lease, `inner ${item}`, add))
      await inPlain((tx) => guard.join(tx).once(lease, { ...run, step: item }, add))
      return commit()
    }
    // At SERIALIZABLE, the application must repeat its own transactions after a conflict.
    const concurrency = isSerializable ? 1 : 3
    assert.deepEqual(await guard.each(lease, run, range(12), { step, concurrency }, work), { done: 12, skipped: 0 })
    assert.equal(await balance(), 12)
  })

  test('each() deletes old markers, and then refuses their times before it calls anything', async () => {
    const { guard, lease } = await setUp()
    const old = { plannedAt: new Date(Date.now() - 100 * DAY_MS) }
    const each = (id, work) => guard.each({ ...lease }, id, range(2), { step }, work)
    await each(old, (_, commit) => commit())
    await sql(`UPDATE ${table} SET fence = 1 WHERE resource LIKE 'holdfast:once:%"${lease.key}"]:time:%'`)
    await each(run, (_, commit) => commit())
    await assert.rejects(each(old, never), { name: 'RangeError', message: /may have been done/ })
  })
}
