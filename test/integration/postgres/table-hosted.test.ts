/** The table store with Supabase's grants, row-level security, and the habits of PGlite and postgres.js. */
import assert from 'node:assert/strict'
import { after, test } from 'node:test'
import type { Store } from '../../../src/store.js'
import { postgresTableStore } from '../../../src/stores/postgres.js'
import { plainClaim } from '../../support/core/claims.js'
import { openPool } from '../../support/postgres/table.js'
import { postgresServer } from '../../support/servers/postgres.js'

const server = await postgresServer()
after(() => server.end())
await server.sql('create role anon; create role authenticated; create role "App user" login')
const owner = openPool(server)
const app = openPool(server, { user: 'App user' })
const call = { signal: new AbortController().signal }

const keyOf = (name: string) => ({ namespace: 'default', name })
const acquire = async (store: Store, name: string) =>
  (await store.acquire(plainClaim(`owner of ${name}`, { key: keyOf(name), ttlMs: 30_000 }), call)).kind
// The tests leave leases in several schemas, which is reported as a mismatch.
const findingsOf = async (store: Store) =>
  (await store.probe(call)).findings
    .filter(({ message }) => !/other clients/.test(message))
    .map(({ level, message }) => `${level}: ${message}`)
    .join('\n')
const statementsIn = (message: string) => /run: (.*;)/i.exec(message)?.[1] ?? assert.fail(message)

function warningsOf(store: Store): string[] {
  const codes: string[] = []
  store.onWarning?.(({ code }) => void (code !== 'HOLDFAST_CONFIG_MISMATCH' && codes.push(code)))
  return codes
}

async function sharedTables(schema: string) {
  const pool = openPool(server)
  const creator = postgresTableStore(pool, { schema })
  await acquire(creator, 'held')
  // A store prunes in the background after its first grant. That must be over before a test locks the tables.
  await creator.close()
  await pool.end()
  await server.sql(`grant usage on schema ${schema} to "App user";
    grant all on all tables in schema ${schema} to "App user"`)
  return () => postgresTableStore(app, { schema })
}

test("tables that Supabase's API roles may change cause a warning, before and after their creation", async () => {
  await server.sql('alter default privileges in schema public grant all on tables to anon, authenticated')
  const store = postgresTableStore(owner, { schema: 'public' })
  const warnings = warningsOf(store)
  assert.match(await findingsOf(store), /^warning: .*\(anon, authenticated\) may change .* Use a schema/)
  assert.equal(await acquire(store, 'k'), 'granted')
  assert.deepEqual(warnings, ['HOLDFAST_TABLE_ACCESS'])
  await server.sql(statementsIn(await findingsOf(store)))
  assert.equal(await findingsOf(store), '')

  const usual = postgresTableStore(owner)
  const none = warningsOf(usual)
  await acquire(usual, 'k')
  assert.deepEqual([await findingsOf(usual), none], ['', []])
})

test('a role from which row-level security hides the leases is refused, with statements that work', async () => {
  const open = await sharedTables('hidden')
  const checkedEarlier = open()
  await checkedEarlier.inspect(keyOf('held'), call)
  for (const table of ['leases', 'lease_fences'])
    await server.sql(`alter table hidden.${table} enable row level security`)
  const refusal = { code: 'ERR_LEASE_UNSAFE', message: /^(?!.*grant ).*row-level security limits .*create policy/ }
  await assert.rejects(open().inspect(keyOf('held'), call), refusal)
  await assert.rejects(acquire(checkedEarlier, 'free'), refusal)
  assert.equal(await findingsOf(postgresTableStore(owner, { schema: 'hidden' })), '')

  const findings = await findingsOf(open())
  assert.match(findings, /^unsafe: [^\n]*$/)
  await server.sql(statementsIn(findings))
  const remaining = await findingsOf(open())
  assert.match(remaining, /^warning: .*need the record table[^\n]*$/)
  await server.sql(statementsIn(remaining))
  assert.equal(await findingsOf(open()), '')
  assert.equal((await open().inspect(keyOf('held'), call))?.state, 'held')
  assert.equal(await acquire(open(), 'free'), 'granted')
})

test('a policy that may hide some rows keeps working, with a warning', async () => {
  const store = (await sharedTables('partial'))()
  await server.sql(`alter table partial.leases enable row level security;
    create policy tenant on partial.leases using (namespace = 'default')`)
  const warnings = warningsOf(store)
  assert.equal(await acquire(store, 'free'), 'granted')
  assert.deepEqual(warnings, ['HOLDFAST_TABLE_ACCESS'])
  assert.match(await findingsOf(store), /^warning: .*row-level security limits .* partial\.leases/)
})

test('privileges and policies are checked while a migration has locked the tables', async (t) => {
  const open = await sharedTables('migrating')
  await server.sql(`alter table migrating.leases enable row level security;
    create policy everyone on migrating.leases using (true) with check (true);
    alter table migrating.lease_fences enable row level security;
    create policy nobody on migrating.lease_fences using (true) with check (false)`)
  const migration = await owner.connect()
  t.after(() => migration.query('rollback').finally(() => migration.release()))
  await migration.query('begin; lock table migrating.leases, migrating.lease_fences')
  const findings = await findingsOf(open())
  assert.match(findings, /row-level security limits this role's access to migrating\.lease_fences, but/)
  assert.match(findings, /need the record table, which this user cannot create/)
  const waiting = await owner.query(
    'select query from pg_locks left join pg_stat_activity using (pid) where not granted',
  )
  assert.deepEqual(waiting.rows, [])
})

test('two transactions that start within one tick of the clock are not taken for one', async () => {
  const client = await owner.connect()
  let statements = 0
  const query = (text: string, values: string[]) =>
    client.query(statements++ < 2 ? text.replace('transaction_timestamp()', "'one tick'") : text, values)
  try {
    assert.equal(await acquire(postgresTableStore({ query }), 'coarse clock'), 'granted')
  } finally {
    client.release()
  }
})

test('a client may rename columns', async () => {
  const unsafe = async (text: string, values: string[]) =>
    (await owner.query(text, values)).rows.map(({ result }) => ({ Result: result }))
  assert.equal(await acquire(postgresTableStore({ unsafe }), 'renamed'), 'granted')
})
