/** A guard on SQLite with a table of payments, for the tests of `guard.each()`. */
import assert from 'node:assert/strict'
import { sqliteGuard } from '../../../src/fencing/index.js'
import { openDatabase } from '../sqlite/database.js'

export const run = { plannedAt: new Date(), attempt: 1 }
export const lease = (more = {}) => ({ key: 'job', fence: 1n, ...more })
export const range = (length: number) => Array.from({ length }, (_, index) => index)
export const step = (item) => item
export const never = () => assert.fail('the function was called')
export const failure = (promise) => promise.then(() => assert.fail('the call resolved'), step)
export const failedSteps = (error) => error.steps.map(({ step }) => step).sort()

export function setUp() {
  const database = openDatabase()
  database.exec('CREATE TABLE payments (id INTEGER)')
  const guard = sqliteGuard(database)
  const pay = (id) => () => void database.exec(`INSERT INTO payments VALUES (${id})`)
  return {
    database,
    guard,
    pay,
    bill: (id, commit) => commit(pay(id)),
    paid: () =>
      database
        .prepare('SELECT id FROM payments ORDER BY id')
        .all()
        .map(({ id }) => id),
    each: (items, work, { holder = lease(), id = run, ...options } = {}) =>
      guard.each(holder, id, items, { step, ...options }, work),
  }
}
