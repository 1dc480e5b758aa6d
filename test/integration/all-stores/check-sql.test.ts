/** `leases.check()` on SQLite, and on PostgreSQL and MySQL with both kinds of locks. */
import assert from 'node:assert/strict'
import { readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { after, describe, test } from 'node:test'
import { inspect } from 'node:util'
import mysql from 'mysql2/promise'
import pg from 'pg'
import { connect } from '../../../src/connect/index.js'
import { createLeases } from '../../../src/index.js'
import { mysqlTableStore } from '../../../src/stores/mysql.js'
import { postgresTableStore } from '../../../src/stores/postgres.js'
import { tcpProxy } from '../../../src/verification/faults/index.js'
import { cliFixture } from '../../support/cli/fixture.js'
import { portOf, withPort } from '../../support/servers/loopback-url.js'
import { mariadbServer } from '../../support/servers/mariadb.js'
import { postgresServer, postgresStandby } from '../../support/servers/postgres.js'
import { Database } from '../../support/sqlite/better-sqlite3.js'
import { until } from '../../support/waiting/until.js'
import { check, checksOfEveryStore, PATIENT, refused, SECRET } from './startup-checks.js'

const { directory } = cliFixture()
const [postgres, mariadb] = await Promise.all([
  postgresServer(['max_connections=300']),
  mariadbServer(['max-connections=300']),
])
after(() => Promise.all([postgres.end(), mariadb.end()]))
/** The servers have just started, and this grace period outlasts the file. */
const KINDS = { session: 'locks=session&max-ttl=10m', table: 'locks=table' }
const READY = { session: 'locks=session&trust-restart=yes', table: 'locks=table' }

/** A table of fencing tokens has a fixed number of rows. In the others, a later check prunes all but its own. */
async function assertPruned(tables: string[], sql: (text: string) => Promise<string[]>, url: string) {
  assert.ok(tables.some((table) => /fences?$/.test(table)))
  for (const table of tables.filter((each) => !/fences?$/.test(each)))
    await until(`${table} is pruned`, () =>
      check(url).then(async () => (await sql(`select 1 from ${table}`)).length <= 1),
    )
}

async function assertNamesFullPool(store, occupy: () => Promise<{ release(): void }>) {
  await using leases = createLeases(store, { onWarning() {} })
  await leases.check()
  const connection = await occupy()
  await assert.rejects(leases.check({ timeoutMs: 1_500 }), /pool/).finally(() => connection.release())
  await leases.check()
}

/** Applies the SQL from one failed check, and then needs nothing more for a lock and a job, near and far. */
async function assertOneVisit(url: string, apply: (statements: string) => Promise<unknown>) {
  const message = await refused(url, /Ask an administrator to run: /)
  await apply(/to run: (.*?;)(?: \(|$)/.exec(message)[1])
  for (const latencyMs of [0, 60]) {
    const proxy = await tcpProxy({ port: portOf(url), latencyMs })
    try {
      const warnings: string[] = []
      const onWarning = ({ message }) => void warnings.push(message)
      await using leases = await connect(withPort(url, proxy.port), { ...PATIENT, onWarning })
      await leases.check()
      assert.ok((await leases.run('lock', ({ fence }) => fence)) > 0n)
      assert.equal((await leases.once('job', { slot: `${latencyMs}` }, () => {})).ran, true)
      await until('the run is recorded', async () => (await leases.history('job'))?.state === 'ok')
      assert.doesNotMatch(warnings.join('\n'), /denied|administrator/)
    } finally {
      await proxy.close()
    }
  }
}

describe('SQLite', () => {
  checksOfEveryStore('sqlite', `sqlite:${join(directory, 'leases.db')}`, {
    async assertClean() {
      const file = new Database(join(directory, 'leases.db'), { readonly: true })
      const tables = file.prepare("select name from sqlite_master where type = 'table'").pluck().all()
      const rows = tables.flatMap((table) => file.prepare(`select * from ${table}`).all())
      file.close()
      assert.ok(rows.length < 5, inspect(rows))
    },
  })

  test('a file that is no database, and a directory that cannot exist', async () => {
    const path = join(directory, 'notes.txt')
    writeFileSync(path, 'notes\n'.repeat(200))
    await refused(`sqlite:${path}`, /not a SQLite database; correct the path/)
    await refused(`sqlite:${path}/leases.db`, /notes\.txt/)
    assert.equal(readFileSync(path, 'utf8'), 'notes\n'.repeat(200))
  })
})

describe('PostgreSQL', async () => {
  const hba = join(postgres.data, 'pg_hba.conf')
  writeFileSync(hba, `host all guarded 127.0.0.1/32 scram-sha-256\n${readFileSync(hba)}`)
  await postgres.sql(`create role guarded login password '${SECRET}'; select pg_reload_conf()`)

  for (const [kind, query] of Object.entries(KINDS)) {
    const database = `${kind}_db`
    await postgres.sql(`create database ${database}`)
    const url = (user = 'postgres', name = database) => `${postgres.url(user, name)}?${query}`
    const sql = (text: string, name = database) => postgres.sql(text, { database: name })
    checksOfEveryStore(`postgres ${kind}`, `${postgres.url('postgres', database)}?${READY[kind]}`, {
      async assertClean() {
        await until(
          'no lock is left',
          async () => (await sql("select 1 from pg_locks where locktype = 'advisory'")).length === 0,
        )
        const tables = await sql('select relid::regclass::text from pg_stat_user_tables')
        await assertPruned(tables, sql, `${postgres.url('postgres', database)}?${READY[kind]}`)
      },
    })

    test(`${kind}: a wrong password, user or database`, async () => {
      await refused(url(`guarded:wrong-${SECRET}`), /password/)
      await refused(url('nobody'), /"nobody" does not exist/)
      await refused(url('postgres', 'nothing'), /create it.*"nothing" does not exist/)
      await refused(url().replace('?', '&'), /write \? instead of &/)
    })

    test(`${kind}: the SQL in the error for missing tables makes the check pass`, async () => {
      await postgres.sql(`create database ${kind}_empty`)
      await postgres.sql(`create role ${kind}_app login`)
      const app = url(`${kind}_app`, `${kind}_empty`)
      const message = await refused(app, /Ask an administrator to run: /)
      await sql(/to run: (.*?;)(?: \(|$)/.exec(message)[1], `${kind}_empty`)
      assert.equal((await check(app)).readyInMs > 0, kind === 'session')
      await sql(`revoke update on all tables in schema holdfast from ${kind}_app`, `${kind}_empty`)
      await refused(app, /grant /i)
    })

    for (const schema of ['holdfast', 'own'])
      test(`${kind}: one visit to the administrator is enough for locks and jobs in the schema ${schema}`, async () => {
        const name = `${kind}_${schema}`
        await postgres.sql(`create database ${name}`)
        await postgres.sql(`create role ${name}_first login; create role ${name}_second login`)
        for (const role of ['first', 'second']) {
          const app = `${postgres.url(`${name}_${role}`, name)}?${READY[kind]}&holdfast-schema=${schema}`
          await assertOneVisit(app, (statements) => sql(statements, name))
          await sql(`delete from ${schema}.lease_records`, name)
        }
      })
  }

  test('the error for a read-only role warns of a replaced database, and a role that may write passes', async () => {
    await postgres.sql('create role reader login superuser; alter role reader set default_transaction_read_only = on')
    const url = `${postgres.url('reader', 'table_db')}?${KINDS.table}`
    const message = await refused(url, /read-only \(default_transaction_read_only\).*role that may write.*replaced/)
    assert.doesNotMatch(message, /alter role/)
    await postgres.sql('alter role reader set default_transaction_read_only = off')
    await check(url)
  })

  test('a standby', async (t) => {
    // A standby copies the configuration file, and needs as many connections as its primary.
    postgres.configure('max_connections = 300')
    const standby = await postgresStandby(postgres)
    t.after(() => standby.end())
    for (const query of Object.values(KINDS)) await refused(`${standby.url()}?${query}`, /primary/)
  })

  test('a grace period still holds for other keys', async () => {
    await using leases = await connect(`${postgres.url()}?${KINDS.session}`, { onWarning() {} })
    assert.ok((await leases.check()).readyInMs > 300_000)
    await assert.rejects(leases.tryAcquire('k'), { code: 'ERR_LEASE_NOT_READY' })
  })

  test('a full pool', async (t) => {
    const pool = new pg.Pool({ ...postgres.config, database: 'table_db', max: 1 })
    t.after(() => pool.end())
    await assertNamesFullPool(postgresTableStore(pool), () => pool.connect())
  })
})

describe('MySQL', async () => {
  const address = `127.0.0.1:${mariadb.port}`
  for (const [kind, query] of Object.entries(KINDS)) {
    const database = `${kind}_db`
    await mariadb.sql(`create database ${database}`)
    const url = (login = 'root', name = database) => `mysql://${login}@${address}/${name}?${query}`
    checksOfEveryStore(`mysql ${kind}`, `mysql://root@${address}/${database}?${READY[kind]}`, {
      async assertClean() {
        const tables = (await mariadb.sql(`show tables from ${database}`)).map((table) => `${database}.${table}`)
        await assertPruned(tables, (text) => mariadb.sql(text), `mysql://root@${address}/${database}?${READY[kind]}`)
      },
    })

    test(`${kind}: a wrong password or database`, async () => {
      await refused(url(`root:wrong-${SECRET}`), /password/)
      await refused(url('root', 'nothing'), /nothing/)
      await refused(url().replace('?', '&'), /write \? instead of &/)
    })

    test(`${kind}: missing tables, and then a missing privilege`, async () => {
      const [name, user] = [`${kind}_empty`, `${kind}_app`]
      await mariadb.sql(
        `create database ${name}`,
        `create user ${user}@'%'`,
        `grant select on ${name}.* to ${user}@'%'`,
      )
      await refused(url(user, name), /create/i)
      await check(url('root', name))
      await refused(url(user, name), /grant/i)
      await mariadb.sql(`grant insert, update, delete on ${name}.* to ${user}@'%'`)
      await check(url(user, name))
      await mariadb.sql('set global read_only = 1')
      await refused(url(user, name), /read.only/).finally(() => mariadb.sql('set global read_only = 0'))
    })

    test(`${kind}: one visit to the administrator is enough for locks and jobs`, async () => {
      const name = `${kind}_visit`
      await mariadb.sql(`create database ${name}`, `create table ${name}.orders (id int)`)
      const users = { first: `all on ${name}.orders`, second: `all on ${name}.orders`, reader: `select on ${name}.*` }
      for (const [user, privileges] of Object.entries(users)) {
        await mariadb.sql(`create user ${name}_${user}`, `grant ${privileges} to ${name}_${user}`)
        const app = `mysql://${name}_${user}@${address}/${name}?${READY[kind]}`
        await assertOneVisit(app, (statements) => mariadb.sql(...statements.split('; ')))
        await mariadb.sql(`delete from ${name}.holdfast_lease_records`)
      }
      await mariadb.sql(`create user ${name}_stranger`)
      await refused(url(`${name}_stranger`, name), /administrator to run the SQL that "holdfast schema --store URL"/)
    })
  }

  test('a full pool', async (t) => {
    const pool = mysql.createPool({ ...mariadb.config, database: 'table_db', connectionLimit: 1 })
    t.after(() => pool.end())
    await assertNamesFullPool(mysqlTableStore(pool), () => pool.getConnection())
  })
})
