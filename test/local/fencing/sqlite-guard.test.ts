import assert from 'node:assert/strict'
import { DatabaseSync } from 'node:sqlite'
import { describe, test } from 'node:test'
import { sqliteGuard } from '../../../src/fencing/index.js'
import { StaleFenceError } from '../../../src/index.js'
import { openDatabase } from '../../support/sqlite/database.js'

const lease = (fence: bigint, key = 'job') => ({ key, fence })

/** Creates an in-memory account table with a guard. */
function setUp() {
  const database = openDatabase()
  database.exec('CREATE TABLE account (total INTEGER); INSERT INTO account VALUES (100)')
  const total = () => database.prepare('SELECT total FROM account').get().total as number
  const set = (value: number) => database.prepare('UPDATE account SET total = ?').run(value)
  return { database, guard: sqliteGuard(database), total, set }
}

describe('sqliteGuard', () => {
  test('accepts higher and equal tokens, and rejects lower ones without writing', () => {
    const { guard, total, set } = setUp()
    guard.write(lease(5n), () => set(1))
    guard.write(lease(5n), () => set(2))
    guard.write(lease(7n), () => set(3))
    assert.throws(
      () => guard.write(lease(6n), () => set(4)),
      (error) =>
        error instanceof StaleFenceError &&
        error.code === 'ERR_LEASE_STALE_FENCE' &&
        error.presented === 6n &&
        error.current === 7n &&
        JSON.parse(JSON.stringify(error)).current === '7',
    )
    assert.equal(total(), 3)
  })

  for (const option of ['returnArrays', 'readBigInts'])
    test(`works on a database that was opened with ${option}`, () => {
      const database = new DatabaseSync(':memory:', { [option]: true })
      const guard = sqliteGuard(database)
      const most = BigInt(Number.MAX_SAFE_INTEGER)
      guard.advance(lease(5n))
      guard.advance(lease(most))
      const ended = { ...lease(most), held: false }
      for (const each of [lease(most), ended]) assert.ok(guard.write(each, () => true))
      assert.throws(() => guard.write(lease(most - 1n), assert.fail), { code: 'ERR_LEASE_STALE_FENCE', current: most })
    })

  test("returns the callback's result, and rolls back the data and token if it throws", () => {
    const { guard, total, set } = setUp()
    assert.equal(
      guard.write(lease(5n), () => 'value'),
      'value',
    )
    const fault = new Error('fault')
    assert.throws(
      () =>
        guard.write(lease(9n), () => {
          set(1)
          throw fault
        }),
      fault,
    )
    assert.equal(total(), 100)
    guard.write(lease(6n), () => set(2))
    assert.equal(total(), 2)
  })

  test('advance prevents a lost update, which occurs without it', () => {
    for (const advances of [true, false]) {
      const { guard, total, set } = setUp()
      const seenByA = total()
      if (advances) guard.advance(lease(34n))
      const seenByB = total()
      let acknowledged = 0
      try {
        guard.write(lease(33n), () => set(seenByA + 1))
        acknowledged++
      } catch (error) {
        assert.ok(error instanceof StaleFenceError)
      }
      guard.write(lease(34n), () => set(seenByB + 10))
      acknowledged += 10
      assert.equal(total() === 100 + acknowledged, advances)
    }
  })

  test('each key is a separate resource unless the resource option is set', () => {
    const { database, guard, set } = setUp()
    guard.write(lease(9n, 'a'), () => set(1))
    guard.write(lease(1n, 'b'), () => set(2))
    const together = sqliteGuard(database, { resource: 'account', table: 'odd "name"' })
    together.advance(lease(9n, 'a'))
    assert.throws(() => together.advance(lease(1n, 'b')), StaleFenceError)
  })

  test('tokens are exact up to 2^63 - 1', () => {
    const { database } = setUp()
    const guard = sqliteGuard(database, { ceiling: 2n ** 63n - 1n })
    guard.advance(lease(2n ** 53n + 1n))
    assert.throws(() => guard.advance(lease(2n ** 53n)), StaleFenceError)
    guard.advance(lease(2n ** 63n - 1n))
    assert.throws(() => guard.advance(lease(2n ** 63n - 2n)), StaleFenceError)
    assert.throws(() => guard.advance(lease(2n ** 63n)), RangeError)
    assert.throws(() => guard.advance(lease(-1n)), RangeError)
  })

  test('rejects an async function before calling it, and a thenable after it is returned', () => {
    const { database, guard, total, set } = setUp()
    let called = false
    const write = guard.write as (lease: unknown, write: unknown) => unknown
    const later = async () => {
      called = true
    }
    assert.throws(() => guard.write(lease(1n), later), /synchronous/)
    assert.equal(called, false)
    // biome-ignore lint/suspicious/noThenProperty: imitates a query builder's lazy query
    const lazy = { then: () => set(1) }
    assert.throws(() => write(lease(1n), () => lazy), /synchronous/)
    assert.equal(total(), 100)
    assert.equal(database.inTransaction ?? database.isTransaction, false)
  })

  test('throws if the callback ends the transaction', () => {
    const { database, guard, set } = setUp()
    for (const ending of ['ROLLBACK', 'ROLLBACK; BEGIN'])
      assert.throws(
        () =>
          guard.write(lease(1n), () => {
            database.exec(ending)
            set(7)
          }),
        /savepoint|transaction/i,
      )
  })

  test('throws if the database is already in a transaction', () => {
    const { database, guard } = setUp()
    database.exec('BEGIN')
    assert.throws(() => guard.advance(lease(1n)), /already in a transaction/)
    assert.equal(database.inTransaction ?? database.isTransaction, true, "the caller's transaction is left alone")
  })

  test('rejects invalid arguments instead of using defaults', () => {
    const { database } = setUp()
    const make = sqliteGuard as (database?: unknown, options?: unknown) => { advance(lease?: unknown): void }
    const refused: [unknown, unknown][] = [
      [undefined, {}],
      [{}, {}],
      [database, 'reports'],
      [database, null],
      [database, { ressource: 'reports' }],
      ...[null, '', 7, Number.NaN, {}, true, 'a\0b', '\ud800'].map((resource): [unknown, unknown] => [
        database,
        { resource },
      ]),
      [database, { table: '' }],
    ]
    const isRefusal = (error: unknown) => error instanceof TypeError || error instanceof RangeError
    for (const [first, second] of refused) assert.throws(() => make(first, second), isRefusal, JSON.stringify(second))
    for (const wrong of [undefined, null, {}, { key: 'a', fence: 1 }, { fence: 1n }]) {
      assert.throws(() => make(database, {}).advance(wrong), TypeError)
    }
    assert.throws(() => (make(database) as unknown as { write(lease: unknown): void }).write(lease(1n)), TypeError)
  })
})
