/** The record tests of both MySQL stores. They run on MariaDB and MySQL. */
import assert from 'node:assert/strict'
import { before, type TestContext, test } from 'node:test'
import { createConnection } from 'mysql2/promise'
import type { Store } from '../../../src/store.js'
import { sessionRecords } from '../../../src/stores/mysql/records.js'
import { idOf } from '../../../src/stores/mysql/table/statements.js'
import { mysqlStore } from '../../../src/stores/mysql.js'
import { RequestGate } from '../checks/every-step.js'
import { plainClaim } from '../core/claims.js'
import type { MariadbServer } from '../servers/mariadb.js'
import { allowBothKinds } from '../sql-session/both-kinds.js'
import { assertServerChecksOwnership, assertSurvivesLockedRecords, recordTests } from '../sql-session/scenarios.js'

const table = 'holdfast_lease_records'
const call = { signal: new AbortController().signal }
const record = { value: 'value', retainMs: 60_000 }

async function hold(store: Store, name: string) {
  const claim = plainClaim(name, { key: { namespace: 'default', name }, ttlMs: 30_000 })
  const outcome = await store.acquire(claim, call)
  assert.equal(outcome.kind, 'granted')
  return { ...claim, fence: outcome.fence }
}

export function mysqlRecordTests(
  server: MariadbServer,
  leaseTables: readonly string[],
  open: (t: TestContext, user: string) => Store,
): void {
  recordTests({
    table,
    sql: (text) => server.sql(text),
    open: (t) => open(t, 'root'),
    async openLimited(t) {
      const grants = leaseTables.map((name) => `GRANT SELECT, INSERT, UPDATE, DELETE ON ${name} TO leases_only`)
      await server.sql('DROP USER IF EXISTS leases_only', 'CREATE USER leases_only', ...grants)
      return open(t, 'leases_only')
    },
  })

  test('a batch of records is not held up by the locked rows of another key', async (t) => {
    const store = open(t, 'root')
    const [locked, ...others] = await Promise.all(['row 1', 'row 2', 'row 3', 'row 4'].map((name) => hold(store, name)))
    assert.ok(locked)
    await server.sql(`TRUNCATE ${table}`)
    for (const held of [locked, ...others]) await store.writeRecord?.(held, record, call)
    const locker = await createConnection(server.config)
    t.after(() => locker.end())
    await locker.query('BEGIN')
    for (const name of [...leaseTables.filter((each) => each === 'holdfast_leases'), table])
      await locker.query(`SELECT 1 FROM ${name} WHERE id = x'${idOf(locked.key)}' FOR UPDATE`)
    const writes = await Promise.all(others.map((held) => store.writeRecord?.(held, { ...record, value: 'new' }, call)))
    const reads = await Promise.all(others.map((held) => store.readRecord?.(held, call)))
    assert.deepEqual(writes, Array(3).fill({ kind: 'written' }))
    assert.deepEqual(reads, Array(3).fill({ kind: 'read', values: ['new'] }))
  })
}

export function sessionRecordTests(server: MariadbServer): void {
  before(() => allowBothKinds(server))
  const connect = (user = 'root') => createConnection({ ...server.config, user })
  const open = (t: TestContext, create: () => ReturnType<typeof connect>) => {
    const store = mysqlStore(create, { trustRestart: true, connectTimeoutMs: 20_000 })
    t.after(() => store.close())
    return store
  }
  mysqlRecordTests(server, ['holdfast_lease_fences'], (t, user) => open(t, () => connect(user)))

  test('pruning keeps an expired record that is replaced before any of its statements', async (t) => {
    const [store, connection, gate] = [open(t, connect), await connect(), new RequestGate()]
    t.after(() => connection.end())
    const query = async ({ text }) => {
      await gate.pass(text)
      const [result] = await connection.query({ sql: text, rowsAsArray: true })
      return Array.isArray(result) ? { rows: result } : { ...result, rows: [] }
    }
    const held = await hold(store, 'replaced')
    // Unlike a write, this creates the table without starting to prune it.
    await store.readRecord?.(held, call)
    const id = `x'${idOf(held.key)}'`
    const put = (expiresAt: bigint) => server.sql(`REPLACE INTO ${table} VALUES (${id}, '', ${expiresAt})`)
    await gate.atEveryStep(async () => {
      await put(0n)
      return {
        operation: () => sessionRecords({ query }).prune(1),
        interrupt: () => put(2n ** 62n),
        async check({ status }, wasReplaced) {
          const { length } = await server.sql(`SELECT 1 FROM ${table} WHERE id = ${id}`)
          assert.deepEqual([status, length], ['fulfilled', wasReplaced ? 1 : 0])
        },
      }
    })
  })

  test('a locked record table does not affect other leases', (t) =>
    assertSurvivesLockedRecords(open(t, connect), async () => {
      const locker = await connect()
      await locker.query(`LOCK TABLES ${table} READ`)
      return () => locker.end()
    }))

  test('a privileged user loses the lease on a server that has become read-only', async (t) => {
    t.after(() => server.sql('SET GLOBAL read_only = 0'))
    const [reader, writer] = [open(t, connect), open(t, connect)]
    const [read, written] = [await hold(reader, 'demoted read'), await hold(writer, 'demoted write')]
    await reader.readRecord?.(read, call)
    await server.sql('SET GLOBAL read_only = 1')
    await assert.rejects(async () => reader.readRecord?.(read, call), /read-only/)
    await assert.rejects(async () => writer.writeRecord?.(written, record, call), /read-only/)
    assert.deepEqual(await server.sql(`SELECT 1 FROM ${table} WHERE id = x'${idOf(written.key)}'`), [])
    assert.deepEqual(await writer.renew(written, call), { kind: 'lost', reason: 'session' })
  })

  test('a session that has lost its lock writes no record', async (t) => {
    const connection = await connect()
    const unused = [connection]
    const store = open(t, async () => unused.pop() ?? connect())
    const unlock = "DO RELEASE_ALL_LOCKS(), GET_LOCK(CONCAT('hf-session:', CONNECTION_ID()), 0)"
    await assertServerChecksOwnership(store, () => connection.query(unlock))
  })
}
