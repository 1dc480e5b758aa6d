/** The results in which `rowGuard` finds a count. `matrix/orms` runs the real clients. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { rowGuard } from '../../../src/fencing/index.js'
import { StaleFenceError } from '../../../src/index.js'
import { openDatabase } from '../../support/sqlite/database.js'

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

/** A guard whose `run` resolves with one number of the driver's result. The row has the token 5. */
function onSqlite(id: number, field: 'changes' | 'lastInsertRowid') {
  const database = openDatabase()
  database.exec(`CREATE TABLE jobs (id INTEGER PRIMARY KEY, state TEXT, lock_version BIGINT NOT NULL DEFAULT 0);
    INSERT INTO jobs VALUES (${id}, 'old', 5)`)
  const run = test.mock.fn(({ sql, params }) =>
    sql.startsWith('UPDATE') ? database.prepare(sql).run(...params)[field] : database.prepare(sql).all(...params),
  )
  const guard = rowGuard({ dialect: 'sqlite', table: 'jobs', run })
  return {
    write: (fence: bigint) => guard.update({ key: 'job', fence }, { id }, { state: `${fence}` }),
    state: () => database.prepare('SELECT state FROM jobs').get().state,
    statements: () => run.mock.callCount(),
  }
}

test("on SQLite, the row ID that TypeORM's query() returns is an error, even if it is 1", async () => {
  for (const id of [1, 7]) {
    const { write, state } = onSqlite(id, 'lastInsertRowid')
    for (const fence of [3n, 4n])
      await assert.rejects(write(fence), { name: 'TypeError', effect: 'unknown', message: /not a row count.*TypeORM/ })
    assert.equal(state(), 'old')
  }
  await assert.rejects(update(0, { dialect: 'sqlite', rows: [{ fence: '5' }] }), /row may have changed.*TypeORM/)
})

test('on SQLite, a plain number that is a row count is accepted, and checked only once', async () => {
  const { write, state, statements } = onSqlite(7, 'changes')
  assert.deepEqual([await write(6n), await write(7n), statements()], [true, true, 3])
  await assert.rejects(write(6n), StaleFenceError)
  assert.equal(state(), '7')
})
