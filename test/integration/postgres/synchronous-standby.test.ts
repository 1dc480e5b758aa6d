/** With a synchronous standby, a primary that cannot reach it confirms no session lock. */
import assert from 'node:assert/strict'
import { describe, type TestContext, test } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import type { Store } from '../../../src/index.js'
import { cliFixture } from '../../support/cli/fixture.js'
import { PostgresFixture, postgresFixture } from '../../support/postgres/fixture.js'
import { setStandbyNames, WAITING_COMMITS } from '../../support/postgres/synchronous.js'
import { postgresServer, postgresStandby } from '../../support/servers/postgres.js'
import { absentReplicaTests } from '../../support/sql-session/absent-replica.js'
import { call, claimOf, hold } from '../../support/sql-session/scenarios.js'
import { until } from '../../support/waiting/until.js'

const fixture = await postgresFixture()
const { server } = fixture
await server.sql('create role weak login; alter role weak set synchronous_commit = off')
await server.sql('alter role weak set client_min_messages = error; grant create on database postgres to weak')
const WEAK = { user: 'weak' }

describe('after the standby is promoted', { concurrency: true }, () => {
  for (const fencing of [{}, { fencing: 'none' }] as const)
    test(`the old lease ends before the next begins: ${JSON.stringify(fencing)}`, async (t) => {
      const primary = await postgresServer()
      t.after(() => primary.end())
      const standby = await postgresStandby(primary)
      t.after(() => standby.end())
      await setStandbyNames(primary, '*')
      const options = { ...fencing, maxTtlMs: 6_000 }
      const distant = await new PostgresFixture(primary).proxy(t)
      distant.delay(30)
      const old = await new PostgresFixture(primary)
        .leases(t, { ttlMs: 6_000 }, options, { port: distant.port })
        .acquire('key')
      // The standby's own start must not be what delays the next holder.
      await sleep(7_500)
      assert.equal(old.held, true, 'renewals succeed while the standby answers')

      await standby.promote()
      const leases = new PostgresFixture(standby).leases(t, { ttlMs: 6_000 }, { ...options, trustRestart: false })
      const next = await leases.acquire('key', { waitMs: 20_000 })
      assert.equal(old.held, false)
      assert.ok('fencing' in fencing || next.fence > old.fence)
    })
})

test('a commit that waits for delayed replay stops only the sessions that would wait too', async (t) => {
  const primary = await postgresServer()
  t.after(() => primary.end())
  const standby = await postgresStandby(primary)
  t.after(() => standby.end())
  await setStandbyNames(primary, '*')
  const open = (config = {}) => new PostgresFixture(primary).store(t, { fencing: 'none' }, config)
  const STRICT = { options: '-c synchronous_commit=remote_apply' }
  await standby.sql('select pg_wal_replay_pause()')
  await until('it is paused', async () => (await standby.sql('select pg_get_wal_replay_pause_state()'))[0] === 'paused')
  open(STRICT)
    .acquire(claimOf('strict'), call)
    .catch(() => {})
  const LONG_WAITS = `${WAITING_COMMITS} and query_start < now() - interval '2 s'`
  await until('it has waited', async () => (await primary.sql(LONG_WAITS)).length > 0)
  const store = open()
  await hold(store, 'ordinary')
  assert.equal((await store.acquire(claimOf('strict'), { ...call, timeoutMs: 2_000 })).kind, 'held')
  await assert.rejects(open(STRICT).acquire(claimOf('another'), call), /waiting for a synchronous standby/)
})

/** Asserts that the request waits for the standby, and that it fails if the wait is cancelled. */
async function assertNeedsStandby(t: TestContext, send: () => Promise<unknown>): Promise<void> {
  t.after(() => setStandbyNames(server, ''))
  await setStandbyNames(server, 'absent')
  let result: unknown
  void send().then(
    (outcome) => (result = outcome),
    (error) => (result = error),
  )
  await until('it waits or ends', async () => result !== undefined || (await server.sql(WAITING_COMMITS)).length > 0)
  assert.equal(result, undefined)
  // A renewal whose shared statement fails is repeated on its own.
  await until('it ends', async () => {
    await server.sql(`select pg_cancel_backend(pid) from (${WAITING_COMMITS}) waiting`)
    return result !== undefined
  })
  assert.match(String(result), /wait for the synchronous standby was cancelled/)
  await setStandbyNames(server, '')
}

async function queueBehind(store: Store, name: string) {
  const claim = { ...claimOf(name), queue: true }
  assert.deepEqual((await store.acquire(claim, call)).kind, 'held')
  return claim
}

describe('a standby that is configured after the session opened, for a role that commits asynchronously', () => {
  test('a renewal needs it, and the lease survives a cancelled wait', async (t) => {
    const store = fixture.store(t, {}, WEAK)
    const held = await hold(store, 'renewal')
    await assertNeedsStandby(t, () => store.renew(held, call))
    assert.equal((await store.renew(held, call)).kind, 'renewed')
  })

  test('a renewal needs it in the statement of a release that notifies a waiter', async (t) => {
    const store = fixture.store(t, {}, WEAK)
    const [kept, released] = [await hold(store, 'kept'), await hold(store, 'released')]
    await queueBehind(fixture.store(t), 'released')
    await assertNeedsStandby(t, () => {
      store.release(released, call).catch(() => {})
      return store.renew(kept, call)
    })
  })

  test('a repeated grant needs it', async (t) => {
    const store = fixture.store(t, {}, WEAK)
    const held = await hold(store, 'repeated')
    await assertNeedsStandby(t, () => store.acquire({ ...claimOf('repeated'), owner: held.owner }, call))
  })

  for (const options of [{}, { fencing: 'none' }] as const) {
    test(`a grant needs it: ${JSON.stringify(options)}`, async (t) => {
      const store = fixture.store(t, options, WEAK)
      await hold(store, 'first')
      await assertNeedsStandby(t, () => store.acquire(claimOf('second'), call))
      await hold(fixture.store(t), 'second')
    })

    test(`a handover needs it: ${JSON.stringify(options)}`, async (t) => {
      const [holder, store] = [fixture.store(t), fixture.store(t, options, WEAK)]
      const held = await hold(holder, 'handover')
      const claim = await queueBehind(store, 'handover')
      await holder.release(held, call)
      await assertNeedsStandby(t, () => store.acquire(claim, call))
    })
  }
})

absentReplicaTests({
  database: server.database,
  requireReplica: (isRequired) => setStandbyNames(server, isRequired ? 'absent' : ''),
  countStuck: async () => (await server.sql(WAITING_COMMITS)).length,
})

test('without a synchronous standby, renewals and grants without a token write nothing', async (t) => {
  const store = fixture.store(t, { fencing: 'none' })
  const nextTransaction = () => fixture.number('select pg_snapshot_xmax(pg_current_snapshot())')
  const before = await nextTransaction()
  for (let i = 0; i < 20; i++) assert.equal((await store.renew(await hold(store, `quiet ${i}`), call)).kind, 'renewed')
  // Autovacuum may use a few.
  assert.ok((await nextTransaction()) - before < 10)
})

test('a role that may not write the message keeps working, with a warning', async (t) => {
  await server.sql('create database limited')
  const config = { ...WEAK, database: 'limited' }
  await server.sql('revoke execute on function pg_logical_emit_message(boolean, text, text) from public', {
    database: 'limited',
  })
  t.after(() => setStandbyNames(server, ''))
  await setStandbyNames(server, 'absent')
  const store = fixture.store(t, { fencing: 'none' }, config)
  const warnings: string[] = []
  store.onWarning?.(({ message }) => warnings.push(message))
  assert.equal((await store.renew(await hold(store, 'limited'), call)).kind, 'renewed')
  assert.match(warnings.join(), /grant EXECUTE/)
})

test('a role that may not read pg_proc gets leases, and its renewals need the standby', async (t) => {
  await server.sql('create database hardened')
  await server.sql('revoke select on pg_proc from public', { database: 'hardened' })
  const store = fixture.store(t, { fencing: 'none' }, { ...WEAK, database: 'hardened' })
  const held = await hold(store, 'hardened')
  await assertNeedsStandby(t, () => store.renew(held, call))
})

const cli = cliFixture()

test('doctor warns of an asynchronous standby for both kinds of lock, and still passes', async (t) => {
  const primary = await postgresServer()
  t.after(() => primary.end())
  await primary.sql('create role app login; grant create on database postgres to app')
  const diagnose = (query: string) =>
    cli.run(['doctor', '--store', primary.url('app') + query]).then(({ code, stdout }) => {
      assert.equal(code, 0, stdout)
      return stdout.split('\n').find((line) => line.includes('is promoted')) ?? ''
    })
  const both = () => Promise.all(['?locks=session', '?locks=table&holdfast-schema=tables'].map(diagnose))
  assert.deepEqual(await both(), ['', ''])
  const standby = await postgresStandby(primary)
  t.after(() => standby.end())
  await until('it streams', async () => (await primary.sql('select state from pg_stat_replication'))[0] === 'streaming')
  for (const line of await both())
    assert.match(line, /^ {2}warning: .* for as long as .*use a synchronous standby.*failover\.md#postgresql$/)
  await setStandbyNames(primary, '*')
  assert.deepEqual(await both(), ['', ''])
  await primary.sql('revoke select on pg_stat_replication from public')
  for (const line of await both()) assert.match(line, /^ {2}info: .*cannot check for standbys/)
})
