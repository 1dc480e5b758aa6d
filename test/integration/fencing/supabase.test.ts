/** The guard's table under Supabase's default grants, which open every new table to the roles of its public API. */
import assert from 'node:assert/strict'
import { after, type TestContext, test } from 'node:test'
import pg from 'pg'
import { type PostgresGuardOptions, postgresGuard } from '../../../src/fencing/index.js'
import { createTable } from '../../../src/fencing/sql/fence-table.js'
import { StaleFenceError } from '../../../src/index.js'
import { cliFixture } from '../../support/cli/fixture.js'
import { pgbouncer } from '../../support/servers/pgbouncer.js'
import { postgresServer } from '../../support/servers/postgres.js'
import { until } from '../../support/waiting/until.js'

const cli = cliFixture()
const server = await postgresServer()
after(() => server.end())
await server.sql(`create role anon login; create role authenticated login; create role service_role login;
  grant create on schema public to authenticated;
  alter default privileges for role postgres, authenticated in schema public
    grant all on tables to anon, authenticated, service_role`)

const lease = (fence: bigint) => ({ key: 'job', fence })
const quote = (name: string) => server.client().escapeIdentifier(name)

function openPool(t: TestContext, user = 'postgres') {
  const pool = new pg.Pool({ ...server.config, user }).on('error', () => {})
  t.after(() => pool.end())
  return pool
}

/** Waits for the check of the grants, which may keep its connection after the write has resolved. */
const checksEnd = (pool: pg.Pool) => until('the pool is idle', async () => pool.idleCount === pool.totalCount)

async function advanceAndEnd(options: PostgresGuardOptions, user = 'postgres'): Promise<void> {
  const pool = new pg.Pool({ ...server.config, user }).on('error', () => {})
  await postgresGuard(pool, options)
    .advance(lease(1n))
    .finally(() => pool.end())
}

function watchWarnings(t: TestContext): () => string[] {
  const { mock } = t.mock.method(process, 'emitWarning', () => {})
  return () => mock.calls.map(({ arguments: [message, options] }) => `${options.code}: ${message}`)
}

/** Returns the roles that the server lets delete from the table. */
async function writersOf(table: string): Promise<string[]> {
  const writers: string[] = []
  for (const user of ['anon', 'authenticated', 'service_role'])
    await server.sql(`delete from ${quote(table)} where false`, { user }).then(
      () => writers.push(user),
      (error) => assert.match(error.message, /permission denied/),
    )
  return writers
}

const createOpen = (table: string) => server.sql(createTable('postgres', { schema: 'public', table }))

/** Calls `before` with each statement that the guard is about to send. */
const intercepted = (pool: pg.Pool, before: (sql: string, client: pg.PoolClient) => unknown) => ({
  totalCount: 0,
  async connect() {
    const client = await pool.connect()
    return {
      on: client.on.bind(client),
      off: client.off.bind(client),
      release: client.release,
      async query(sql: string, params?: unknown[]) {
        await before(sql, client)
        return client.query(sql, params)
      },
    }
  },
})

test('a table that guards create, even at once, is closed to the API and to no other role', async (t) => {
  const warnings = watchWarnings(t)
  const table = `new "table'; $1`
  const pools = Array.from({ length: 6 }, () => openPool(t))
  const guards = pools.map((pool) => postgresGuard(pool, { table }))
  await Promise.all(guards.map((guard) => guard.advance(lease(2n))))
  assert.deepEqual(await writersOf(table), ['service_role'])
  await assert.rejects(guards[0].advance(lease(1n)), StaleFenceError)
  await Promise.all(pools.map(checksEnd))
  assert.deepEqual(warnings(), [])
})

test('the table is closed if only one of the roles exists', async (t) => {
  await server.sql('alter role anon rename to former')
  await postgresGuard(openPool(t), { table: 'one_role' })
    .advance(lease(1n))
    .finally(() => server.sql('alter role former rename to anon'))
  assert.deepEqual(await writersOf('one_role'), ['anon', 'service_role'])
})

test('an API role that creates the table keeps its grants, and is warned about the other role', async (t) => {
  const warnings = watchWarnings(t)
  await advanceAndEnd({ table: 'by_api' }, 'authenticated')
  assert.deepEqual(await writersOf('by_api'), ['anon', 'authenticated', 'service_role'])
  assert.match(warnings().join('\n'), /^HOLDFAST_TABLE_ACCESS: .*\(anon\) may change .* FROM anon;$/)
})

test('an open table keeps its grants, and each pool gets one warning with a statement that closes it', async (t) => {
  const warnings = watchWarnings(t)
  const [pool, table] = [openPool(t), `Old "table'`]
  await createOpen(table)
  await Promise.all([1, 2, 3].map(() => postgresGuard(pool, { table }).advance(lease(1n))))
  await checksEnd(pool)
  assert.equal(warnings().length, 1)
  await advanceAndEnd({ table })
  await createOpen('second')
  await postgresGuard(pool, { table: 'second' }).advance(lease(1n))
  await checksEnd(pool)
  assert.equal(warnings().length, 3)
  assert.deepEqual(await writersOf(table), ['anon', 'authenticated', 'service_role'])

  await server.sql(/^HOLDFAST_TABLE_ACCESS: .*Run: (.*)/.exec(warnings()[0])[1])
  assert.deepEqual(await writersOf(table), ['service_role'])
  await advanceAndEnd({ table })
  assert.equal(warnings().length, 3)
})

test('a table that a migration creates just before the guard does keeps its grants', async (t) => {
  const warnings = watchWarnings(t)
  const pool = openPool(t)
  const racing = intercepted(pool, (sql) => sql.startsWith('CREATE TABLE') && createOpen('raced'))
  await postgresGuard(racing, { table: 'raced' }).advance(lease(1n))
  await checksEnd(pool)
  assert.deepEqual(await writersOf('raced'), ['anon', 'authenticated', 'service_role'])
  assert.equal(warnings().length, 1)
})

test('row-level security, or a schema that the API cannot use, needs no warning', async (t) => {
  const warnings = watchWarnings(t)
  await createOpen('secured')
  await createOpen('hidden')
  await server.sql(`alter table secured enable row level security;
    create schema private; alter table hidden set schema private`)
  await advanceAndEnd({ table: 'secured' })
  await advanceAndEnd({ table: 'hidden', schema: 'private' })
  assert.deepEqual(warnings(), [])
})

for (const [fault, statement] of [
  ['is refused', 'select 1 / 0'],
  ['loses its connection', 'select pg_terminate_backend(pg_backend_pid())'],
])
  test(`a write succeeds if the check of the grants ${fault}`, async (t) => {
    let checks = 0
    const pool = intercepted(
      openPool(t),
      (sql, client) => sql.includes('relacl') && ++checks && client.query(statement),
    )
    const guard = postgresGuard(pool, { table: fault })
    assert.equal(await guard.write(lease(2n), () => 'written'), 'written')
    await assert.rejects(guard.advance(lease(1n)), StaleFenceError)
    await guard.advance(lease(3n))
    assert.equal(checks, 1)
  })

test('the query after the first write reuses its connection', async (t) => {
  // A stall can outlast the wait for the check of the grants, so one pool in five is enough.
  const sizes: number[] = []
  while (sizes.length < 5 && !sizes.includes(1)) {
    const pool = openPool(t)
    await postgresGuard(pool, { table: 'reused' }).advance(lease(1n))
    await pool.query('select 1')
    sizes.push(pool.totalCount)
  }
  assert.equal(sizes.at(-1), 1)
})

test('a committed write resolves while a pooler has no connection for the check of the grants', async (t) => {
  const warnings = watchWarnings(t)
  const pooler = await pgbouncer(server, 'transaction', 1)
  t.after(() => pooler.end())
  await createOpen('pooled')
  const pool = new pg.Pool({ ...server.config, port: pooler.port }).on('error', () => {})
  const other = await pool.connect()
  // Another transaction takes the pooler's only connection between the commit and the check.
  const delayed = intercepted(pool, (sql) => sql.includes('relacl') && other.query('begin'))
  let isWritten = false
  const writing = postgresGuard(delayed, { table: 'pooled' })
    .advance(lease(1n))
    .then(() => {
      isWritten = true
    })
  try {
    await until('the write resolves', async () => isWritten)
    assert.deepEqual(warnings(), [])
  } finally {
    await other.query('commit').finally(() => other.release())
    await writing
    await pool.end()
  }
  assert.equal(warnings().length, 1)
})

test('a role that may not list the roles creates a closed table, and is warned about an open one', async (t) => {
  const warnings = watchWarnings(t)
  await createOpen('unlisted_open')
  await server.sql(`create role app login; grant create on schema public to app; grant all on unlisted_open to app;
    alter default privileges for role app grant all on tables to anon, authenticated, service_role;
    revoke select on pg_roles from public`)
  t.after(() => server.sql('grant select on pg_roles to public'))
  await advanceAndEnd({ table: 'unlisted' }, 'app')
  assert.deepEqual(await writersOf('unlisted'), ['service_role'])
  await advanceAndEnd({ table: 'unlisted_open' }, 'app')
  assert.match(warnings().join('\n'), /^.*\(anon, authenticated\) may change .*"unlisted_open".*$/)
})

test('holdfast fence sql creates a closed table, and a second run keeps tokens and grants', async (t) => {
  const { stdout } = await cli.run(['fence', 'sql', '--dialect', 'postgres'])
  await server.sql(stdout)
  assert.deepEqual(await writersOf('holdfast_fences'), ['service_role'])
  await server.sql('grant select, insert, update on holdfast_fences to authenticated')
  const guard = postgresGuard(openPool(t, 'authenticated'))
  await guard.advance(lease(2n))
  await server.sql(stdout)
  await assert.rejects(guard.advance(lease(1n)), StaleFenceError)
})
