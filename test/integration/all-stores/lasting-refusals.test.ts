/** A server that has worked, and then refuses for good: an unlimited wait must fail or warn with the cause. */
import assert from 'node:assert/strict'
import { join } from 'node:path'
import { describe, type TestContext, test } from 'node:test'
import { temporaryDirectory } from '../../../lab/torture/servers/process.js'
import { connect } from '../../../src/connect/index.js'
import { int, list, text } from '../../../src/stores/zookeeper/client/codec.js'
import { etcdCluster } from '../../support/servers/etcd.js'
import { mariadbServer } from '../../support/servers/mariadb.js'
import { postgresServer } from '../../support/servers/postgres.js'
import { redisServer } from '../../support/servers/redis.js'
import { zookeeperServer } from '../../support/servers/zookeeper.js'
import { openRaw } from '../../support/sqlite/raw.js'
import { until } from '../../support/waiting/until.js'
import { rawClient } from '../../support/zookeeper/raw.js'

const TRUST = 'trust-restart=yes'
let keys = 0

/** Virtual time checks the deadline of the warning. This checks that each real refusal leads to it. */
function check(t: TestContext, name: string, url: string, cause: RegExp, refuse: () => unknown, heal = () => {}) {
  return t.test(name, async (each) => {
    const reports: string[] = []
    // On a busy machine, SQLite needs a longer call timeout to find that its file stays locked.
    const ttlMs = url.startsWith('sqlite:') ? 10_000 : 2_000
    const leases = await connect(url, {
      ttlMs,
      onWarning: ({ code, message }) => reports.push(`${code} ${message}`),
    })
    const stop = new AbortController()
    try {
      await until('the store works', () => leases.run(`before ${keys++}`, { waitMs: 5_000 }, () => true))
      await refuse()
      reports.length = 0
      leases
        .run(`after ${keys++}`, { signal: stop.signal }, () => reports.push('granted'))
        .catch((error) => reports.push(`${error.code} ${error.message}`))
      await until('the cause is reported', async () => reports.some((report) => cause.test(report))).catch(() =>
        assert.fail(`no report matches ${cause}: ${reports.join('\n')}`),
      )
      each.diagnostic(reports.join('\n'))
    } finally {
      stop.abort()
      await heal()
      await leases.close().catch(() => {})
    }
  })
}

async function start(t: TestContext, starting) {
  const server = await starting
  t.after(() => server.end())
  return server
}

describe('a lasting refusal is reported', { concurrency: 3 }, () => {
  test('redis', async (t) => {
    const server = await start(t, redisServer())
    const send = (command: string) => () => server.send(...command.split(' '))
    await send('ACL SETUSER app on >secret ~* &* +@all')()
    const url = `redis://app:secret@127.0.0.1:${server.port}?${TRUST}`
    for (const [name, cause, refuse, heal] of [
      ['ACL', /needs the pattern ~holdfast:\*/, 'ACL SETUSER app resetkeys ~other:*', 'ACL SETUSER app ~*'],
      ['out of memory', /out of memory/, 'CONFIG SET maxmemory 1', 'CONFIG SET maxmemory 0'],
      ['no replicas', /min-replicas/, 'CONFIG SET min-replicas-to-write 1', 'CONFIG SET min-replicas-to-write 0'],
      ['read-only', /replica/, `REPLICAOF 127.0.0.1 ${server.port}`, 'REPLICAOF NO ONE'],
    ])
      await check(t, name, url, cause, send(refuse), send(heal))
  })

  test('postgres', async (t) => {
    const server = await start(t, postgresServer())
    await server.sql(`create role app login; grant create on database postgres to app;
      create function refuse() returns trigger language plpgsql as
      $$ begin raise 'could not extend file' using errcode = 'disk_full'; end $$`)
    const sql = (statement: string) => () => server.sql(statement)
    for (const [query, table] of [
      [`locks=session&${TRUST}`, 'holdfast.fences'],
      ['locks=table', 'holdfast.lease_fences'],
    ]) {
      const url = `${server.url('app')}?${query}`
      const [revoke, grant] = [sql(`revoke all on ${table} from app`), sql(`grant all on ${table} to app`)]
      await check(t, `${table}: privileges`, url, /permission denied/, revoke, grant)
      const fill = sql(`create trigger full_disk before insert or update on ${table} execute function refuse()`)
      await check(t, `${table}: a full disk`, url, /could not extend/, fill, sql(`drop trigger full_disk on ${table}`))
    }
  })

  test('mysql', async (t) => {
    const server = await start(t, mariadbServer())
    await server.sql("CREATE USER plain@'127.0.0.1'", "GRANT ALL ON test.* TO plain@'127.0.0.1'")
    const sql = (statement: string) => () => server.sql(statement)
    for (const [query, table] of [
      [`locks=session&${TRUST}`, 'holdfast_lease_fences'],
      ['locks=table', 'holdfast_leases'],
    ]) {
      const url = `mysql://plain@127.0.0.1:${server.port}/test?${query}`
      const [freeze, thaw] = [1, 0].map((value) => sql(`SET GLOBAL read_only = ${value}`))
      await check(t, `${table}: read-only`, url, /read.only/, freeze, thaw)
      const fill = sql(`CREATE TRIGGER test.full_disk BEFORE UPDATE ON test.${table} FOR EACH ROW
        SIGNAL SQLSTATE 'HY000' SET MYSQL_ERRNO = 1114, MESSAGE_TEXT = 'The table is full'`)
      await check(t, `${table}: a full table`, url, /table is full/, fill, sql('DROP TRIGGER test.full_disk'))
    }
  })

  test('etcd', async (t) => {
    const server = await start(t, etcdCluster())
    const fill = async () => {
      const { header } = await server.post('maintenance/status', {})
      await server.post('maintenance/alarm', { action: 'ACTIVATE', alarm: 'NOSPACE', memberID: header.member_id })
    }
    await check(t, 'a full database', `etcd://127.0.0.1:${server.port}`, /database is full/, fill)
  })

  test('zookeeper', async (t) => {
    const server = await start(t, zookeeperServer())
    const makeReadOnly = async () => {
      const admin = await rawClient(server)
      const acl = list([Buffer.concat([int(1), text('world'), text('anyone')])])
      const body = Buffer.concat([text('/holdfast/default'), acl, int(-1)])
      const SET_ACL = 7
      await admin.send({ operation: SET_ACL, body, needsQuorum: true, decode() {} }).finally(() => admin.close())
    }
    await check(t, 'ACL', `zookeeper://127.0.0.1:${server.port}`, /permission denied/, makeReadOnly)
  })

  test('sqlite', async (t) => {
    const path = join(temporaryDirectory('refusal'), 'leases.db')
    let raw: ReturnType<typeof openRaw>
    const lock = () => {
      raw = openRaw(path)
      raw.exec('BEGIN IMMEDIATE')
    }
    await check(t, 'a forgotten transaction', `sqlite:${path}`, /locked by another process/, lock, () => raw.close())
  })
})
