/** Clients that disagree on `locks` or the schema. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { postgresTableStore } from '../../../src/stores/postgres.js'
import { isolatedTest } from '../../support/cli/fixture.js'
import { postgresFixture } from '../../support/postgres/fixture.js'
import { openPool } from '../../support/postgres/table.js'
import { allowBothKinds } from '../../support/sql-session/both-kinds.js'
import { client, findingsOf, mismatchTests, warningsOf } from '../../support/sql-session/mismatch.js'
import { until } from '../../support/waiting/until.js'

const fixture = await postgresFixture()
const { server } = fixture
const pool = openPool(server)
const session = (schema = 'holdfast') => fixture.store({ after() {} }, { schema })
const table = (schema = 'holdfast') => postgresTableStore(pool, { schema })

await allowBothKinds(server)
mismatchTests(session, table)

test('table clients warn of another schema only if they share its namespace', async () => {
  const holder = client(table(`Odd "%s' name`))
  await holder.hold('k')
  assert.match(await warningsOf(table(), 'k'), /table "Odd ""%s' name".leases\. .*same schema/)
  assert.equal(await warningsOf(table(), 'k', 'shop'), '')
  await holder.warnings()
  assert.equal(await warningsOf(table(), 'k'), '')
})

test('advisory clients warn of another schema that has their slots, while its clients live', async () => {
  const old = client(session('old'))
  await old.leases.once('job', { everyMs: 3_600_000 }, () => {})
  assert.match(await warningsOf(session(), 'job'), /schema "old", but this one uses holdfast.*slot can run twice/)
  assert.match(await findingsOf(session()), /schema "old"/)
  assert.equal(await warningsOf(session(), 'job', 'shop'), '')
  assert.equal(await warningsOf(table('shop'), 'job', 'shop'), '')
  await old.warnings()
  const migrated = client(session())
  await migrated.hold('peer')
  await until('the old session has ended', async () => (await findingsOf(session())) === '')
  assert.equal(await warningsOf(session(), 'job'), '')
  await migrated.warnings()
})

test('the search costs one statement, and never fails or waits on tables that it cannot read', async (t) => {
  await server.sql(`create role app login; create schema app authorization app;
    create schema rentals authorization app; create table rentals.leases (tenant text);
    alter table rentals.leases owner to app`)
  const appPool = openPool(server, { user: 'app' })
  const holders = [client(table()), client(postgresTableStore(appPool, { schema: 'rentals_' }))]
  await server.sql('create schema rentals_ authorization app')
  for (const holder of holders) await holder.hold('k')
  const locker = await pool.connect()
  t.after(() => locker.release(true))
  await locker.query('begin; lock table rentals_.leases')
  const searches: Promise<unknown>[] = []
  const query = (text: string, values: string[]) => {
    const reply = appPool.query(text, values)
    if (text.includes('sharedLocks')) searches.push(reply)
    return reply
  }
  const open = () => postgresTableStore({ query }, { schema: 'app' })
  const { leases, warnings } = client(open())
  for (let i = 0; i < 10; i++) await leases.run(`key ${i}`, () => {})
  assert.equal(await warnings(), '')
  assert.equal((await Promise.all(searches)).length, 1)
  await locker.query('rollback')
  assert.match(await warningsOf(open(), 'k'), /"rentals_".leases/)

  await server.sql('revoke select on pg_locks from public')
  assert.equal(await warningsOf(open(), 'k'), '')
  assert.equal((await Promise.all(searches)).length, 2)
  await server.sql('grant select on pg_locks to public')
  for (const holder of holders) await holder.warnings()
})

isolatedTest('show, run and doctor report a key that is held in a table', async (cli) => {
  const holder = client(table(), 'billing')
  await holder.hold('report')
  const target = ['--store', `${server.url()}?locks=session&trust-restart=yes`, '--namespace', 'billing']
  const expected = /other clients hold leases of namespace "billing"/
  assert.match((await cli.run(['show', ...target, 'report'])).stderr, expected)
  assert.match((await cli.run(['run', ...target, 'report', '--', 'true'])).stderr, expected)
  assert.match((await cli.run(['doctor', ...target])).stdout.replace(/\s+/g, ' '), expected)
  await holder.warnings()
})
