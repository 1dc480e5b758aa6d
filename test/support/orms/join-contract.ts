/** What `guard.join()` promises on every client. It is a part of `contract.ts`. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { inspect } from 'node:util'
import { isStaleFence } from '../../../src/fencing/index.js'
import { testLeases } from '../../../src/verification/testing/index.js'
import { watchWarnings } from '../fencing/warnings.js'

const DAY_MS = 86_400_000
const run = { plannedAt: new Date(), attempt: 1 }
const SKIPPED = { ran: false }
const never = () => assert.fail('the work ran again')

export function joinContract({ name, dialect, table, sql, setUp, inPlain, client }): void {
  const isDriver = name === 'the driver'

  test("join() commits the token, the marker and the work with the caller's transaction", async () => {
    const { guard, lease, next, add, balance } = await setUp({ table: `${table}_joined` })
    const failing = async (tx) => assert.fail(`it ran: ${(await guard.join(tx).once(next, run, add)).ran}`)
    await assert.rejects(inPlain(failing), /it ran: true/)
    assert.equal((await inPlain((tx) => guard.join(tx).once(lease, run, add))).ran, true)
    assert.deepEqual(await guard.once(next, run, never), SKIPPED)
    await assert.rejects(
      inPlain((tx) => guard.join(tx).write(lease, never)),
      isStaleFence,
    )
    await guard.write(next, (tx) => guard.join(tx).once(next, 'inside a write', add))
    assert.equal(await balance(), 2)
  })

  test('join() commits concurrent steps of one transaction', async () => {
    const { guard, lease, add, balance } = await setUp()
    await inPlain((tx) => Promise.all([0, 1, 1, 2].map((step) => guard.join(tx).once(lease, `step ${step}`, add))))
    assert.equal(await balance(), 3)
  })

  test('join() never counts failed work as done, even if the caller tries to commit it', async (t) => {
    t.mock.method(console, 'warn', () => {})
    const { guard, lease, next, add, balance } = await setUp()
    const loop = (tx) => async (item) => guard.join(tx).once(next, item, item === 'bad' ? () => assert.fail() : add)
    const batch = inPlain(async (tx) => {
      for (const item of ['bad', 'good']) await loop(tx)(item).catch((error) => assert.equal(item, 'bad', error))
      throw new Error('the caller rolls back')
    })
    await assert.rejects(batch, /the caller rolls back/)
    const swallow = (holder, id, work) =>
      inPlain((tx) =>
        guard
          .join(tx)
          .once(holder, id, work)
          .catch(() => {}),
      )
    const failed = swallow(next, run, async (tx) => void [await add(tx), assert.fail('the work failed')])
    if (dialect === 'postgres') await assert.rejects(failed, (error) => /cannot commit/.test(inspect(error)))
    else
      await assert.rejects(
        failed.then(() => guard.once(next, run, never)),
        { code: 'ERR_ONCE_UNFINISHED' },
      )
    assert.equal(await balance(), dialect === 'postgres' ? 0 : 1)
    await guard.advance(next)
    await swallow(lease, 'stale', never).catch(() => {})
    assert.equal((await guard.once(next, 'stale', add)).ran, true)
  })

  if (!isDriver && name !== 'Kysely')
    test('join() can go on after the rollback of a savepoint around a failed call', async () => {
      const { guard, lease, add, balance } = await setUp()
      await inPlain(async (tx) => {
        const fail = async (inner) => void [await add(inner), assert.fail('the work failed')]
        await assert.rejects(
          client().nested(tx, (inner) => guard.join(inner).once(lease, run, fail)),
          /the work failed/,
        )
        assert.equal((await guard.join(tx).once(lease, run, add)).ran, true)
      })
      assert.equal(await balance(), 1)
    })

  test('join() refuses a client that is in no transaction', async () => {
    const { guard, lease, next, add } = await setUp()
    const root = isDriver ? client().source : (client().root.manager ?? client().root.em?.fork() ?? client().root)
    await assert.rejects(async () => guard.join(name === 'Sequelize' ? undefined : root).once(next, run, never), {
      name: 'TypeError',
      message: /open transaction/,
    })
    assert.equal((await guard.once(lease, run, add)).ran, true)
  })

  test('join() keeps keys and steps as text', async () => {
    const { guard, lease, add, balance } = await setUp()
    const odd = { ...lease, key: `${lease.key}'"\\?$1:a;--é😀` }
    const ids = ["'", '\\', '?', '$1', 'é', 'É'].map((step) => ({ ...run, step }))
    await inPlain(async (tx) => {
      for (const id of ids) await guard.join(tx).once(odd, id, add)
    })
    for (const id of ids) assert.deepEqual(await guard.once({ ...odd }, id, never), SKIPPED)
    assert.equal(await balance(), ids.length)
  })

  test("a later holder's advance() waits for a joined transaction", async () => {
    const { guard, lease, next, add, balance } = await setUp()
    const joined = Promise.withResolvers<void>()
    const seen = joined.promise.then(() => guard.advance(next)).then(balance)
    await inPlain(async (tx) => {
      await guard.join(tx).write(lease, add)
      joined.resolve()
      for (let count = 0; count < 10; count++) await add(tx)
    })
    assert.equal(await seen, 11)
  })

  test('join() rejects if the lease is lost in the callback, or the callback returns what has not run', async (t) => {
    const { guard, key, add, balance } = await setUp()
    const { leases, lose, close } = testLeases()
    t.after(close)
    const lease = await leases.acquire(key)
    const lazy = (tx) => [1].values().map(() => add(tx))
    await assert.rejects(
      inPlain((tx) => guard.join(tx).once(lease, run, lazy)),
      { name: 'TypeError' },
    )
    const work = async (tx) => void [await add(tx), await lose(key)]
    await assert.rejects(
      inPlain((tx) => guard.join(tx).once(lease, run, work)),
      (error) => error === lease.signal.reason,
    )
    await lease.release()
    assert.equal(await balance(), 0)
  })

  test('join() deletes old markers, and then refuses their times', async (t) => {
    const warnings = watchWarnings(t)
    const { guard, lease, add, balance } = await setUp()
    const old = { plannedAt: new Date(Date.now() - 100 * DAY_MS) }
    const once = (id, work) => inPlain((tx) => guard.join(tx).once({ ...lease }, id, work))
    await once(old, add)
    await sql(`UPDATE ${table} SET fence = 1 WHERE resource LIKE 'holdfast:once:%"${lease.key}"]:time:%'`)
    await once(run, add)
    await assert.rejects(once(old, never), { name: 'RangeError', message: /may have been done/ })
    assert.deepEqual([await balance(), warnings], [2, []])
  })
}
