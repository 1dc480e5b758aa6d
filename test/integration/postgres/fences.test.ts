/** Fences on PostgreSQL: through crashes, from many at once, at odd values, and for users with few rights. */
import assert from 'node:assert/strict'
import { describe, test } from 'node:test'
import { StoreUnsafeError } from '../../../src/index.js'
import { postgresBed } from '../../support/postgres-bed.js'
import { manyKeys } from '../../support/session-crowds.js'

const bed = await postgresBed()
const HIGH = 2n ** 60n

describe('fences on PostgreSQL', () => {
  test('they grow through kill -9 of the server, though its clock goes back', async (t) => {
    let last = 0n
    for (let life = 0; life < 3; life++) {
      const leases = bed.leases(t)
      for (let round = 0; round < 20; round++) {
        const lease = await leases.acquire('k', { heartbeat: false })
        assert.ok(lease.fence > last, `${lease.fence} after ${last}, in life ${life}`)
        last = lease.fence
        await lease.release()
      }
      await bed.server.kill()
      bed.server.stepClock(-3_600_000)
      await bed.server.start()
    }
  })

  test('24 clients acquire different keys at once: no key has a number twice, and each has larger ones each time', async (t) => {
    // As many connections are opened at once, which takes a busy machine a while.
    const clients = Array.from({ length: 24 }, () => bed.leases(t, { ttlMs: 30_000, callTimeoutMs: 15_000 }))
    await manyKeys(clients)
  })

  test('a floor near the end of 64 bits is kept, and the next one is above it', async (t) => {
    const first = await bed.leases(t, { fenceFloor: HIGH }).acquire('high')
    assert.ok(first.fence >= HIGH)
    await first.release()
    const next = await bed.leases(t).acquire('high')
    assert.ok(next.fence > first.fence)
    await next.release()
  })

  test('who only looks makes nothing, and needs no right to the table', async (t) => {
    await bed.server.sql(`drop schema if exists holdfast cascade; create role app login`)
    const leases = bed.leases(t, {}, {}, { user: 'app' })
    assert.equal(await leases.inspect('k'), null)
    await bed.store(t).probe({ signal: new AbortController().signal })
    for await (const _ of leases.list()) assert.fail()
    assert.deepEqual(await leases.revoke('k'), { kind: 'absent' })
    assert.equal(await bed.number(`select count(*) from pg_namespace where nspname = 'holdfast'`), 0)
  })

  test('without the right to make the table: what an administrator has to run, and that is enough for everybody', async (t) => {
    const refused = async (user: string): Promise<string[]> => {
      const error = await bed
        .leases(t, {}, {}, { user })
        .acquire('k', { waitMs: 0 })
        .catch((reason) => reason)
      assert.ok(error instanceof StoreUnsafeError, `${error}`)
      const [, sql = ''] =
        /somebody who may has to run: (.*;) \(or do without fences: fencing: 'none'\)$/.exec(error.message) ?? []
      return sql.split(/(?<=;) /)
    }
    const statements = await refused('app')
    assert.match(statements[0] ?? '', /^create schema/)
    const bare = bed.leases(t, {}, { fencing: 'none' }, { user: 'app' })
    const lease = await bare.acquire('k')
    assert.equal(lease.fence, 0n)
    await lease.release()
    for (const statement of statements) await bed.server.sql(statement)
    await bed.server.sql('create role "o\'dd" login')
    for (const user of ['app', "o'dd"]) await (await bed.leases(t, {}, {}, { user }).acquire('k')).release()
    await bed.server.sql('revoke usage on schema holdfast from public')
    const grants = await refused('app')
    assert.deepEqual(
      grants.map((each) => each.split(' ')[0]),
      ['grant', 'grant'],
    )
    for (const statement of grants) await bed.server.sql(statement)
    await (await bed.leases(t, {}, {}, { user: 'app' }).acquire('k')).release()
  })

  test('without the right to end sessions: force says what an administrator has to run', async (t) => {
    const { SessionWorker } = await import('../../support/session-workers.js')
    const holder = new SessionWorker({
      config: { host: '127.0.0.1', port: bed.server.port, user: 'postgres', database: 'postgres' },
      ttlMs: 20_000,
    })
    t.after(() => holder.kill())
    await holder.hear('held')
    holder.pause()
    const [app, admin] = [bed.leases(t, {}, {}, { user: 'app' }), bed.leases(t)]
    assert.deepEqual(await app.revoke('k'), { kind: 'asked' })
    await assert.rejects(
      app.revoke('k', { force: true }),
      /may not end the session of another user; somebody who may has to run: select pg_terminate_backend\(\d+\);/,
    )
    assert.equal((await admin.inspect('k'))?.state, 'held')
    assert.deepEqual(await admin.revoke('k', { force: true }), { kind: 'freed' })
    await (await admin.acquire('k', { waitMs: 0 })).release()
  })

  test('somebody empties the table, or drops it, while it is used: no lease is lost, and fences go on growing', async (t) => {
    const leases = bed.leases(t)
    const lease = await leases.acquire('k')
    await bed.server.sql('delete from holdfast.fences')
    await lease.renew()
    await lease.release()
    const next = await leases.acquire('k')
    assert.ok(next.fence > lease.fence)
    await next.release()
    await bed.server.sql('drop schema holdfast cascade')
    const again = await leases.acquire('k', { waitMs: 0 })
    assert.ok(again.fence > next.fence, 'it is made again')
    await again.release()
    assert.equal(
      await bed.number(`select count(*) from pg_locks where locktype = 'advisory' and objid::bigint % 2 = 0`),
      0,
    )
  })
})
