/** Fencing tokens on PostgreSQL: crashes, concurrency, large values and missing privileges. */
import assert from 'node:assert/strict'
import { describe, test } from 'node:test'
import { StoreUnsafeError } from '../../../src/index.js'
import { postgresFixture } from '../../support/postgres/fixture.js'
import { assertFencesIncrease } from '../../support/sql-session/contention.js'
import { until } from '../../support/waiting/until.js'

const fixture = await postgresFixture()
const HIGH = 2n ** 60n

describe('fencing tokens on PostgreSQL', () => {
  test('tokens increase across server crashes even if the clock goes back', async (t) => {
    let last = 0n
    for (let restarts = 0; restarts < 3; restarts++) {
      const leases = fixture.leases(t)
      for (let round = 0; round < 20; round++) {
        const lease = await leases.acquire('k', { heartbeat: false })
        assert.ok(lease.fence > last, `${lease.fence} follows ${last} after ${restarts} restarts`)
        last = lease.fence
        await lease.release()
      }
      await fixture.server.kill()
      fixture.server.stepClock(-3_600_000)
      await fixture.server.start()
    }
  })

  test('tokens increase for each key with 24 concurrent clients', async (t) => {
    // Opening this many connections at once is slow on a busy machine.
    const clients = Array.from({ length: 24 }, () => fixture.leases(t, { ttlMs: 30_000, callTimeoutMs: 15_000 }))
    await assertFencesIncrease(clients)
  })

  test('a floor above 2^53 also applies to later tokens', async (t) => {
    const first = await fixture.leases(t, { fenceFloor: HIGH }).acquire('high')
    assert.ok(first.fence >= HIGH)
    await first.release()
    const next = await fixture.leases(t).acquire('high')
    assert.ok(next.fence > first.fence)
    await next.release()
  })

  test('inspect, probe, list and revoke neither create nor need the table', async (t) => {
    await fixture.server.sql(`drop schema if exists holdfast cascade; create role app login`)
    const leases = fixture.leases(t, {}, {}, { user: 'app' })
    assert.equal(await leases.inspect('k'), null)
    await fixture.store(t).probe({ signal: new AbortController().signal })
    for await (const _ of leases.list()) assert.fail()
    assert.deepEqual(await leases.revoke('k'), { kind: 'absent' })
    assert.equal(await fixture.number(`select count(*) from pg_namespace where nspname = 'holdfast'`), 0)
  })

  test('the statements suggested to an unprivileged user make the table usable by that role alone', async (t) => {
    const refused = async (user: string): Promise<string[]> => {
      const error = await fixture
        .leases(t, {}, {}, { user })
        .acquire('k', { waitMs: 0 })
        .catch((reason) => reason)
      assert.ok(error instanceof StoreUnsafeError, `${error}`)
      const [, sql = ''] =
        /to run: (.*;)(?: \(or .*disable fencing tokens with fencing: 'none' .*\))?$/.exec(error.message) ?? []
      return sql.split(/(?<=;) /)
    }
    const statements = await refused('app')
    assert.match(statements[0] ?? '', /^create schema/)
    const bare = fixture.leases(t, {}, { fencing: 'none' }, { user: 'app' })
    const lease = await bare.acquire('k')
    assert.equal(lease.fence, 0n)
    await lease.release()
    for (const statement of statements) await fixture.server.sql(statement)
    await fixture.server.sql('create role "o\'dd" login')
    for (const statement of await refused("o'dd")) await fixture.server.sql(statement)
    for (const user of ['app', "o'dd"]) await (await fixture.leases(t, {}, {}, { user }).acquire('k')).release()
    await fixture.server.sql('revoke usage on schema holdfast from app')
    const grants = await refused('app')
    assert.deepEqual(
      grants.map((each) => each.split(' ')[0]),
      ['grant', 'grant', 'create', 'grant'],
    )
    for (const statement of grants) await fixture.server.sql(statement)
    await (await fixture.leases(t, {}, {}, { user: 'app' }).acquire('k')).release()
  })

  test('a forced revocation without pg_signal_backend gives the statement for an administrator', async (t) => {
    const { SessionWorker } = await import('../../support/sql-session/workers.js')
    const holder = new SessionWorker({
      config: { host: '127.0.0.1', port: fixture.server.port, user: 'postgres', database: 'postgres' },
      ttlMs: 20_000,
    })
    t.after(() => holder.kill())
    await holder.waitFor('held')
    holder.pause()
    const [app, admin] = [fixture.leases(t, {}, {}, { user: 'app' }), fixture.leases(t)]
    assert.deepEqual(await app.revoke('k'), { kind: 'asked' })
    await assert.rejects(
      app.revoke('k', { force: true }),
      /permission denied.*to run: select pg_terminate_backend\(\d+\);/,
    )
    assert.equal((await admin.inspect('k'))?.state, 'held')
    assert.deepEqual(await admin.revoke('k', { force: true }), { kind: 'freed' })
    await (await admin.acquire('k', { waitMs: 0 })).release()
  })

  test('leases survive and tokens increase when the table is emptied or dropped', async (t) => {
    const leases = fixture.leases(t)
    const lease = await leases.acquire('k')
    await fixture.server.sql('delete from holdfast.fences')
    await lease.renew()
    await lease.release()
    const next = await leases.acquire('k')
    assert.ok(next.fence > lease.fence)
    await next.release()
    await fixture.server.sql('drop schema holdfast cascade')
    const again = await leases.acquire('k', { waitMs: 0 })
    assert.ok(again.fence > next.fence, 'the table is recreated')
    await again.release()
    assert.equal(
      await fixture.number(`select count(*) from pg_locks where locktype = 'advisory' and objid::bigint % 2 = 0`),
      0,
    )
  })
})

test('a waiter creates the table again if it was dropped during the wait', async (t) => {
  await fixture.server.sql('drop schema if exists holdfast cascade')
  const [holder, waiter] = [fixture.leases(t), fixture.leases(t)]
  const lease = await holder.acquire('dropped')
  const waiting = waiter.run('dropped', { waitMs: 10_000 }, ({ fence }) => fence)
  await until('it waits', async () => (await fixture.number('select count(*) from pg_locks where objsubid = 2')) > 0)
  await fixture.server.sql('drop schema if exists holdfast cascade')
  await lease.release()
  assert.ok((await waiting) > lease.fence)
})
