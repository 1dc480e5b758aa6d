/** The results in which `rowGuard` finds a count. `matrix/orms` runs the real clients. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { rowGuard } from '../../../src/fencing/index.js'
import { StaleFenceError } from '../../../src/index.js'

function update(result, { dialect = 'postgres', rows = [{ fence: '9' }] } = {}) {
  const run = ({ sql }) => (sql.startsWith('UPDATE') ? result : rows)
  return rowGuard({ dialect, run, table: 'invoices' }).update({ key: 'job', fence: 5n }, { id: 1 }, { total: 1 })
}

for (const [name, resultOf, rows] of [
  ['postgres.js', (count) => Object.assign([], { count })],
  ['TypeORM', (count) => [[], count]],
  ["TypeORM's query runner", (affected) => ({ records: [], affected, raw: 7 }), { records: [{ fence: '9' }] }],
  ['Sequelize', (rowCount) => [[], { rowCount }]],
  ['Sequelize with a query type', (count) => [undefined, count]],
])
  test(`reads the count of ${name}`, async () => {
    assert.equal(await update(resultOf(1)), true)
    await assert.rejects(update(resultOf(0), { rows }), StaleFenceError)
  })

test('without a count, the error says that the row may have changed', async () => {
  for (const result of [undefined, [], {}, [[], {}], Object.assign([], { count: null })])
    await assert.rejects(update(result), { name: 'TypeError', effect: 'unknown', message: /row may have changed/ })
})

test("on SQLite, the row ID that TypeORM's query() returns is reported", async (t) => {
  const { mock } = t.mock.method(process, 'emitWarning', () => {})
  const dialect = 'sqlite'
  for (const result of [1, 1n, { changes: 2 }]) await update(result, { dialect })
  assert.equal(mock.callCount(), 0)
  for (const result of [7, 8]) await update(result, { dialect })
  assert.deepEqual(
    mock.calls.map((call) => call.arguments[1].code),
    ['HOLDFAST_ROW_COUNT'],
  )
  await assert.rejects(update(0, { dialect, rows: [{ fence: '5' }] }), /row may have changed.*TypeORM/)
})
