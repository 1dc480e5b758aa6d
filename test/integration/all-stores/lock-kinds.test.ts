/** An application's database URL, unedited, and the two kinds of locks in one database. */
import assert from 'node:assert/strict'
import { execFile } from 'node:child_process'
import { after, describe, type TestContext, test } from 'node:test'
import { promisify } from 'node:util'
import type pg from 'pg'
import { connect } from '../../../src/connect/index.js'
import { createLeases } from '../../../src/index.js'
import { postgresTableStore } from '../../../src/stores/postgres.js'
import { plainUrlChecks, sessionStoreChecks, switchChecks } from '../../support/checks/lock-kinds.js'
import { cliFixture, MAIN } from '../../support/cli/fixture.js'
import { edited, example } from '../../support/repository/manual.js'
import { establishedMariadb } from '../../support/servers/mariadb.js'
import { pgbouncer } from '../../support/servers/pgbouncer.js'
import { establishedPostgres } from '../../support/servers/postgres.js'
import { dialectOf, newDatabase } from '../../support/servers/sql-databases.js'
import { until } from '../../support/waiting/until.js'

const cli = cliFixture()
const [postgres, mariadb] = await Promise.all([establishedPostgres(), establishedMariadb()])
after(() => Promise.all([postgres.end(), mariadb.end()]))

async function succeed(...args) {
  const { code, stdout, stderr } = await cli.run(args)
  assert.equal(code, 0, stdout + stderr)
  return stdout
}

for (const server of [postgres, mariadb])
  describe(dialectOf(server), () => {
    plainUrlChecks(server)
    sessionStoreChecks(server)
    switchChecks(server)

    test("the manual's way to a plain URL keeps the tokens and the slots", async (t) => {
      const db = await newDatabase(t, server)
      const step = (language, index) =>
        example('stores/changing-stores', 'From session locks to the table', language, index)
      const session = await db.open('locks=session')
      const { value: before } = await session.once('k', { slot: 'a' }, ({ fence }) => fence)
      await session.close()
      const script = edited(step('sh'), /postgres:[^?]*/, db.url())
      const holdfast = `holdfast() { '${process.execPath}' '${MAIN}' "$@"; }`
      const { code, stderr } = await cli.spawn('sh', ['-c', `${holdfast}\n${script}`]).ended
      assert.equal(code, 0, stderr)
      await db.sql(step('sql', server === postgres ? 0 : 1))
      const plain = await db.open()
      assert.equal((await plain.once('k', { slot: 'a' }, assert.fail)).reason, 'done')
      await plain.run('k', ({ fence }) => assert.ok(fence > before))
    })

    test('the commands refuse a plain URL beside a token table, except for a lease that is held', async (t) => {
      const db = await newDatabase(t, server)
      const store = ['--store', db.url()]
      const variables = await succeed('acquire', ...store, '--ttl', '1m', 'k')
      const env = Object.fromEntries([...variables.matchAll(/(HOLDFAST_\w+)='?([^'\s;]+)/g)].map(([, ...pair]) => pair))
      await db.sql(...JSON.parse(await succeed('schema', '--store', db.url('locks=session'), '--no-grants', '--json')))
      for (const args of [
        ['run', ...store, 'k', '--', 'true'],
        ['ls', ...store],
        ['jobs', ...store],
        ['doctor', ...store],
      ]) {
        const { code, stdout, stderr } = await cli.run(args)
        assert.equal(code, 78, stdout + stderr)
        assert.match(stdout + stderr, /session locks may be in use/)
      }
      for (const command of ['renew', 'release']) {
        const { code, stderr } = await cli.run([command, ...store, 'k'], { env })
        assert.equal(code, 0, stderr)
      }
    })
  })

test("a quorum's SQL member must name its kind of locks", async () => {
  for (const url of [postgres.url(), mariadb.database.url])
    await assert.rejects(
      connect([`${postgres.url()}?locks=table`, url, url]),
      /member of a quorum.*locks=session.*locks=table/,
    )
})

test('the library, the commands and psql share one URL, directly and through PgBouncer', async (t) => {
  await postgres.sql('create user app')
  const pooler = await pgbouncer(postgres, 'transaction')
  t.after(() => pooler.end())
  for (const port of [postgres.port, pooler.port])
    await t.test(port === pooler.port ? 'PgBouncer' : 'direct', async (t) => {
      const db = await newDatabase(t, postgres)
      await db.sql(`alter database ${db.name} owner to app`)
      const url = db.url('', { user: 'app', port })
      await db.own(await connect(url)).run('invoices', async () => {
        assert.match(await succeed('ls', '--store', url), /invoices/)
        assert.equal((await cli.run(['run', '--store', url, '-n', 'invoices', '--', 'true'])).code, 75)
        const query = 'select count(*) from holdfast.leases where owner is not null'
        assert.equal((await promisify(execFile)(postgres.program('psql'), [url, '-Atc', query])).stdout, '1\n')
      })
      await succeed('run', '--store', url, 'invoices', '--', 'true')
    })
})

test("an application's own table called fences is no token table", async (t) => {
  const db = await newDatabase(t, postgres)
  await db.sql('create table fences (id int, bucket text)')
  assert.ok(await (await db.open('holdfast-schema=public')).run('k', ({ held }) => held))
})

/** Creates a database with both kinds of tables. `open()` returns a client, and the statements that it has sent. */
async function besideTokenTable(t: TestContext) {
  const db = await newDatabase(t, postgres)
  for (const query of ['locks=session', 'locks=table']) await (await db.open(query)).run('k', () => {})
  const pool = db.pool() as pg.Pool
  const open = () => {
    const sent: string[] = []
    const query = (text: string, values: string[]) => {
      sent.push(text)
      return pool.query(text, values)
    }
    return { sent, leases: db.own(createLeases(postgresTableStore({ query }), db.options)) }
  }
  return { db, open }
}

test("a token table adds one round trip to a store's first grant, which must fit into a short timeout", async (t) => {
  const { db, open } = await besideTokenTable(t)
  const countBeforeGrant = async () => {
    const { sent, leases } = open()
    await leases.run('k', () => {})
    return sent.findIndex((text) => text.startsWith('with attempts'))
  }
  const count = await countBeforeGrant()
  await db.sql(`drop table ${db.tokenTable}`)
  assert.equal(count - (await countBeforeGrant()), 1)
})

test('a token table may be dropped between the check of the server and the first grant', async (t) => {
  const { db, open } = await besideTokenTable(t)
  const { leases } = open()
  await leases.inspect('k')
  await db.sql(`drop table ${db.tokenTable}`)
  assert.ok(await leases.run('k', { waitMs: 0 }, ({ held }) => held))
})

test('only the creating role may use the tables of session locks', async (t) => {
  const db = await newDatabase(t, postgres)
  const other = await db.newRole()
  await (await db.open('locks=session')).once('k', { slot: 'a' }, () => {})
  assert.deepEqual(await db.tables(), ['fences', 'lease_records'])
  const privileges = `select has_table_privilege('${other}', 'holdfast.' || name, 'select, insert, update, delete')
    from unnest(array['fences', 'lease_records']) name
    union select has_schema_privilege('${other}', 'holdfast', 'usage')`
  assert.deepEqual(await db.sql(privileges), ['false'])
  const second = await db.open('locks=session', { user: other })
  const { message } = await second.tryAcquire('k').then(assert.fail, (error) => error)
  await db.sql(/run: (.*);$/.exec(message)[1])
  assert.equal((await second.once('k', { slot: 'a' }, assert.fail)).reason, 'done')
})

test('a session store creates its table although another client creates the schema at the same time', async (t) => {
  const db = await newDatabase(t, postgres)
  const creator = postgres.client({ database: db.name })
  await creator.connect()
  t.after(() => creator.end())
  await creator.query('begin; create schema holdfast')
  const errors = []
  const session = await db.open('locks=session')
  session.observe((event) => event.error && errors.push(event.error.message))
  const fence = session.run('k', (lease) => lease.fence)
  const waiting = "select count(*) from pg_locks where locktype = 'transactionid' and not granted"
  await until('the store waits for the schema', async () => (await db.sql(waiting))[0] === '1')
  await creator.query('commit')
  assert.ok(await fence)
  assert.doesNotMatch(errors.join(), /duplicate/)
})
