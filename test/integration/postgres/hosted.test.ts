/** The restrictions of hosted services, each imitated in its own database and used by an ordinary role. */
import assert from 'node:assert/strict'
import { after, describe, type TestContext, test } from 'node:test'
import pg from 'pg'
import { describePooler } from '../../../src/stores/postgres/session/poolers.js'
import { type PostgresOptions, postgresStore } from '../../../src/stores/postgres.js'
import { conformance } from '../../../src/verification/conformance/index.js'
import { plainClaim } from '../../support/core/claims.js'
import { relay } from '../../support/network/relay.js'
import { postgresFixture } from '../../support/postgres/fixture.js'
import { postgresHarness } from '../../support/postgres/harness.js'
import { pgbouncer } from '../../support/servers/pgbouncer.js'
import { until } from '../../support/waiting/until.js'

const call = { signal: new AbortController().signal }
const [fixture, { server: neonServer }] = await Promise.all([
  postgresFixture(['max_connections=200']),
  postgresFixture(['max_connections=200', 'fsync=off']),
])
const { server } = fixture
for (const each of [server, neonServer]) await each.sql('create role app login')

async function createDatabase(database: string, setup: string, on = server) {
  await on.sql(`create database ${database} owner app`)
  await on.sql(setup, { database })
  return { database, user: 'app' }
}

const aurora = await createDatabase(
  'aurora',
  `set allow_system_table_mods = on;
  alter function pg_current_wal_lsn rename to hidden_lsn;
  create function pg_catalog.pg_current_wal_lsn() returns pg_lsn language plpgsql
    as $$ begin raise object_not_in_prerequisite_state using message = 'wal_level must be set to ''logical'''; end $$;
  create function unsupported() returns timestamptz language plpgsql as $$ begin raise feature_not_supported; end $$;
  drop view pg_stat_wal;
  create view pg_catalog.pg_stat_wal as select unsupported() as stats_reset;
  grant select on pg_stat_wal to public`,
)
const neon = await createDatabase('neon', "alter database neon set neon.timeline_id = 'a454c1a8'", neonServer)
const pglite = await createDatabase(
  'pglite',
  `set allow_system_table_mods = on;
  alter function version rename to hidden_version;
  create function pg_catalog.version() returns text return 'PostgreSQL 19.0 (PGlite 0.6.3) on wasm32'`,
)
const supabase = await createDatabase('supabase', 'create schema private authorization app')

const pooler = await pgbouncer(server, 'session', 120)
after(() => pooler.end())
/** Neon's proxy passes everything through, except the process ID in the BackendKeyData message. */
const announced = new WeakSet<object>()
const neonProxy = await relay(neonServer.port, (chunk, client) => {
  const at = announced.has(client) ? -1 : chunk.indexOf('K\0\0\0\x0c')
  if (at >= 0) {
    chunk.writeInt32BE(2_000_000_000, at + 5)
    announced.add(client)
  }
  client.write(chunk)
})
after(() => neonProxy.close())

const checks = new Map<string, () => Promise<void>>()
for (const harness of [
  postgresHarness('Aurora', server, {}, server.port, aurora),
  postgresHarness('RDS Proxy for Aurora', server, { pooler: 'session' }, pooler.port, aurora),
  postgresHarness('Neon', neonServer, { pooler: 'session' }, neonProxy.port, neon),
  postgresHarness('Supabase', server, { pooler: 'session', schema: 'private' }, pooler.port, supabase),
])
  await conformance({ ...harness, ttlMs: 1_000, test: (name, run) => checks.set(name, run) })
// Other checks create unresponsive holders, whose locks are listed in every namespace.
describe('conformance of lists', () => {
  for (const [name, run] of checks) if (name.includes(': list: ')) test(name, run)
})
describe('conformance', { concurrency: 12 }, () => {
  for (const [name, run] of checks) if (!name.includes(': list: ')) test(name, run)
})

async function findingsOf(t: TestContext, config: object, options: PostgresOptions = {}): Promise<string> {
  const { findings } = await fixture.store(t, options, config).probe(call)
  return findings.map(({ message }) => message).join('\n')
}

test('the probe says which events are undetected, and other products are still refused', async (t) => {
  assert.doesNotMatch(await findingsOf(t, {}), /not detected/)
  const onAurora = await findingsOf(t, aurora)
  assert.match(onAurora, /promotion of a standby .* not detected/)
  assert.doesNotMatch(onAurora, /crash of a backend/)
  const bare = await createDatabase('bare', 'revoke all on pg_stat_wal, pg_stat_bgwriter, pg_stat_archiver from public')
  const onBare = await findingsOf(t, bare)
  assert.match(onBare, /crash of a backend is not detected/)
  assert.doesNotMatch(onBare, /promotion/)
  const run = () => fixture.leases(t, {}, {}, bare).run('k', async () => {})
  await run()
  const alter = (text: string) => server.sql(text, { database: 'bare' })
  await alter('revoke all on function pg_control_system from public')
  await assert.rejects(run(), /permission denied for function pg_control_system.*grant access/)
  await alter(`alter function current_setting(text) rename to hidden_setting;
    create function pg_catalog.current_setting(text) returns text return '130020'`)
  await assert.rejects(run(), { code: 'ERR_LEASE_UNSAFE', message: /use PostgreSQL 14 or later/ })
  await alter(`alter function version rename to hidden_version;
    create function pg_catalog.version() returns text return 'CockroachDB CCL v24.3.0'`)
  await assert.rejects(run(), { code: 'ERR_LEASE_UNSAFE', message: /CockroachDB.*another store/ })
})

test("Neon's proxy and wake-ups are explained, and its fsync setting is accepted", async (t) => {
  const config = { ...neon, port: neonProxy.port }
  await assert.rejects(fixture.leases(t, {}, {}, config).tryAcquire('k'), /Neon.*direct endpoint.*pooler: 'session'/)
  const findings = await findingsOf(t, config, { pooler: 'session' })
  assert.match(findings, /scale to zero/)
  assert.doesNotMatch(findings, /fsync/)
  assert.match(await findingsOf(t, { port: neonServer.port }), /fsync/)
})

for (const pooler of [undefined, 'session'] as const)
  test(`a server that calls itself PGlite is refused before any setting changes, pooler: ${pooler}`, async (t) => {
    const client = server.client(pglite)
    const store = postgresStore(() => client, { trustRestart: true, connectTimeoutMs: 20_000, pooler })
    t.after(() => store.close())
    const [finding] = (await store.probe(call)).findings
    assert.match(`${finding?.level}: ${finding?.message}`, /^unsafe: .*PGlite.*the lease table/)
    assert.deepEqual((await client.query("select name from pg_settings where source = 'session'")).rows, [])
    await assert.rejects(store.acquire(plainClaim('a'), call), { code: 'ERR_LEASE_UNSAFE', message: /PGlite/ })
  })

test('the transaction poolers of Neon and Supabase are refused even if declared as session', () => {
  const problem = (host: string, port: number) =>
    describePooler({ host, port, pid: 1 }, { pid: 2, neon: host.endsWith('neon.tech') }, true)
  assert.match(`${problem('ep-a-1-pooler.aws.neon.tech', 5_432)}`, /Remove "-pooler".*the lease table/)
  assert.match(`${problem('aws-0.pooler.supabase.com', 6_543)}`, /Use port 5432.*the lease table/)
  assert.equal(problem('ep-a-1.aws.neon.tech', 5_432), null)
  assert.equal(problem('aws-0.pooler.supabase.com', 5_432), null)
})

test('schema: any name works without privileges on the database, and stays closed to other roles', async (t) => {
  const schema = `My "app'; $1 \\ é`
  const quoted = server.client().escapeIdentifier(schema)
  await server.sql(`create schema ${quoted} authorization app; create role "Other" login`)
  const fenceOf = (user: string) => fixture.leases(t, {}, { schema }, { user }).run('k', async ({ fence }) => fence)
  const fence = await fenceOf('app')
  assert.deepEqual(await server.sql(`select fence from ${quoted}.fences where bucket >= 0`), [`${fence}`])
  assert.deepEqual(await server.sql("select to_regnamespace('holdfast')"), ['null'])
  const [, grants] = /permission denied.* to run: (.*;)$/.exec(await fenceOf('Other').then(String, String)) ?? []
  assert.ok(grants)
  await server.sql(grants)
  assert.ok((await fenceOf('Other')) > fence)
  for (const invalid of ['', 7, null, 'é'.repeat(32), 'a\0', '\ud800', 'pg_temp'])
    assert.throws(() => postgresStore(() => server.client(), { schema: invalid as string }), /schema must/)
})

test('without pg_stat_wal, the crash of a backend still starts the restart grace period', async (t) => {
  const open = () => fixture.store(t, { trustRestart: false, maxTtlMs: 4_000 }, aurora)
  const claim = plainClaim('crash', { ttlMs: 4_000 })
  const before = open()
  await until('the first grace period ends', async () => (await before.acquire(claim, call)).kind === 'granted')
  const victim = server.client()
  await victim.connect()
  const { rows } = await victim.query('select pg_backend_pid() as pid')
  process.kill(rows[0].pid, 'SIGKILL')
  const store = open()
  let kind = 'held'
  await until('the server has recovered', async () => {
    kind = (await store.acquire(claim, call).catch(() => null))?.kind ?? kind
    return kind !== 'held'
  })
  assert.equal(kind, 'not-ready')
})

test('a client without a process ID warns that it cannot detect a pooler', async (t) => {
  const hidden = { get: () => undefined, set() {} }
  const store = postgresStore(() => Object.defineProperty(new pg.Client(server.database.config), 'processID', hidden))
  t.after(() => store.close())
  const codes: string[] = []
  store.onWarning?.(({ code }) => void codes.push(code))
  await store.inspect({ namespace: 'default', name: 'k' }, call)
  assert.ok(codes.includes('HOLDFAST_POOLER_UNCHECKED'))
})
