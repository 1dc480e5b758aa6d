/** A twice-promoted database is moved with `pg_dump`, and the new server fails over to a standby that has only that. */
import assert from 'node:assert/strict'
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { after, test } from 'node:test'
import { runTool } from '../../../lab/torture/servers/process.js'
import { createLeases, type Store } from '../../../src/index.js'
import { postgresStore, postgresTableStore } from '../../../src/stores/postgres.js'
import { tcpProxy } from '../../../src/verification/faults/index.js'
import { call, claimOf, hold } from '../../support/checks/table-failover.js'
import { openPool } from '../../support/postgres/table.js'
import { type PostgresServer, postgresServer, postgresStandby } from '../../support/servers/postgres.js'

const HOUR_MS = 3_600_000
/** The kinds have separate schemas, because a table store would continue above the tokens of session locks. */
const KINDS = {
  table: (server: PostgresServer, schema: string, config = {}) =>
    postgresTableStore(openPool(server, config), { schema: `${schema}_table`, trustRestart: true }),
  session: (server: PostgresServer, schema: string, config = {}) =>
    postgresStore(() => server.client(config), { schema, trustRestart: true }),
}
/** A case has its own schema, last used on this timeline. The standby will also have timeline 2. */
const SCHEMAS = { twice: 3, floor: 2, crowd: 3, stamped: 2, unstamped: 2, upgraded: 1, handover: 3 }
const FLOOR = BigInt(Date.now()) * 2_000n

const leaseOnce = (store: Store, fenceFloor = 0n) =>
  hold(store, { ...claimOf('k'), fenceFloor })
    .then((held) => store.release(held, call).then(() => held.fence))
    .finally(() => store.close())

const [origin, primary] = await Promise.all([postgresServer(), postgresServer()])
const servers = [origin, primary]
after(() => Promise.all(servers.map((server) => server.end())))

for (const timeline of [1, 2, 3]) {
  if (timeline > 1) {
    await origin.stopNow()
    writeFileSync(join(origin.data, 'standby.signal'), '')
    await origin.start()
    await origin.promote()
  }
  for (const [schema, last] of Object.entries(SCHEMAS))
    for (const open of timeline === 1 || timeline === last ? Object.values(KINDS) : [])
      await leaseOnce(open(origin, schema), schema === 'floor' ? FLOOR : 0n)
}
// A stored row can lack the stamp.
await origin.sql(`update unstamped.fences set step = 0; update twice.fences set step = 0;
  delete from twice_table.lease_fences where bucket < 0`)
const dump = join(origin.home, 'dump')
await runTool(origin.program('pg_dump'), ['-Fc', '-f', dump, origin.url()])
await runTool(origin.program('pg_restore'), ['-d', primary.url(), dump])
await primary.sql(`create role app login; grant usage on schema twice, floor, twice_table, floor_table to app;
  grant select, insert, update, delete on all tables in schema twice, floor, twice_table, floor_table to app`)
const standby = await postgresStandby(primary, 1)
servers.push(standby)
await standby.promote()
// Neither the uptime nor the times in the dump now call for a grace period.
standby.stepClock(HOUR_MS)

for (const [kind, open] of Object.entries(KINDS)) {
  for (const schema of ['twice', 'floor'])
    test(`${kind}: the standby's tokens are higher, also for a role that cannot alter tables: ${schema}`, async () => {
      const fences: bigint[] = []
      for (const server of [primary, primary, primary, standby, standby, standby])
        fences.push(await leaseOnce(open(server, schema, { user: 'app' })))
      assert.ok(fences[3] > fences[2] + 1_000_000n, `${fences}`)
      assert.equal(fences[5], fences[3] + 2n, 'only the first client skips tokens')
    })

  test(`${kind}: clients 60 ms away that arrive together skip once, and all get their leases`, async (t) => {
    const lost = await leaseOnce(open(primary, 'crowd'))
    const proxy = await tcpProxy({ port: standby.port })
    t.after(() => proxy.close())
    proxy.delay(30)
    const fences = [lost + 1_000_000n]
    const compete = async (store: Store) => {
      const leases = createLeases(store, { ttlMs: 30_000 })
      const run = () => leases.run('k', { waitMs: 60_000 }, ({ fence }) => fences.push(fence))
      await Promise.all([run(), run()]).finally(() => leases.close().finally(() => store.close()))
    }
    await Promise.all([1, 2, 3].map(() => compete(open(standby, 'crowd', { port: proxy.port }))))
    assert.ok(
      fences.slice(1).every((fence, i) => fence > fences[i] && fence < lost + 2n ** 26n + 1_000n),
      `${fences}`,
    )
  })
}

test('table: a handover does not bypass the skip', async (t) => {
  const leases = createLeases(KINDS.table(standby, 'handover'), { ttlMs: 30_000 })
  t.after(() => leases.close())
  const holder = await leases.acquire('k')
  const next = leases.run('k', { waitMs: 60_000 }, ({ fence }) => fence)
  // The waiter must not record the timeline with an attempt of its own.
  await leases.inspect('k')
  await standby.sql('delete from handover_table.lease_fences where bucket < 0')
  await holder.release()
  assert.ok((await next) > holder.fence + 1_000_000n)
})

async function acquireWithGrace(schema: string): Promise<string> {
  const store = postgresStore(() => standby.client(), { schema })
  const leases = createLeases(store, { onWarning: () => {} })
  return leases
    .tryAcquire('k')
    .then((lease) => lease?.release() ?? 'held', String)
    .finally(() => leases.close().finally(() => store.close()))
}

for (const schema of ['stamped', 'unstamped'])
  test(`session: the first server's record of the timeline does not end the grace period: ${schema}`, async () =>
    assert.match(await acquireWithGrace(schema), /was promoted to primary/))

test("table: the first server's time of its promotion does not end the wait", async () => {
  await standby.sql(`grant usage on schema stamped_table to app;
    grant select, insert, update, delete on all tables in schema stamped_table to app`)
  await standby.sql('checkpoint')
  // This role cannot see the WAL writer, whose start would prove that the promotion is an hour old.
  const store = postgresTableStore(openPool(standby, { user: 'app' }), { schema: 'stamped_table' })
  assert.equal((await store.acquire(claimOf('k'), call).finally(() => store.close())).kind, 'not-ready')
})

test("session: an older release's record of this promotion starts no second grace period", async () => {
  await standby.sql(`insert into upgraded.fences values (-2, 0, ${(Date.now() + HOUR_MS / 2) * 1_000})`)
  assert.equal(await acquireWithGrace('upgraded'), 'released')
})

test('vacuuming is not mistaken for a migration', async () => {
  for (const open of Object.values(KINDS)) {
    const fence = await leaseOnce(open(standby, 'floor'))
    await standby.sql('vacuum (full, freeze) floor.fences, floor_table.lease_fences')
    assert.equal(await leaseOnce(open(standby, 'floor')), fence + 1n)
  }
})
