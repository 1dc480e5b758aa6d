/** Reading records without a lease: with accounts that cannot write, among other records, and at 60 ms. */
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { type AddressInfo, connect, createServer } from 'node:net'
import { describe, test } from 'node:test'
import { openMembers } from '../../../src/connect/open.js'
import { parseStoreUrl, type StoreDescription } from '../../../src/connect/store-url.js'
import { StoreError } from '../../../src/errors.js'
import { PostgresRecords } from '../../../src/stores/postgres/records.js'
import { tcpProxy } from '../../../src/verification/faults/index.js'
import { call, FILTER, JOBS, listed, longTtlMs, writeJobs } from '../../support/checks/job-records.js'
import { plainClaim } from '../../support/core/claims.js'
import { etcdCluster } from '../../support/servers/etcd.js'
import { mariadbServer } from '../../support/servers/mariadb.js'
import { postgresServer } from '../../support/servers/postgres.js'
import { redisServer } from '../../support/servers/redis.js'
import { zookeeperServer } from '../../support/servers/zookeeper.js'
import { allowBothKinds } from '../../support/sql-session/both-kinds.js'

const TRUST = 'trust-restart=yes'
/** About ten are needed. Replies that trickle in from a busy server count as more. */
const MAX_ROUND_TRIPS = 200
const LATENCY_MS = 60
const [FIRST] = JOBS

async function open(t, urls: string[]) {
  const members = urls.map(parseStoreUrl) as StoreDescription[]
  const store = await openMembers(members, { trustRestart: false }, { memberTimeoutMs: 20_000 })
  t.after(() => store.close())
  return store
}

/** Puts a server 60 ms away, and counts the longest chain of requests that each followed a reply. */
async function distant(t, url: string, trips: { answered: number }): Promise<string> {
  const proxy = await tcpProxy({ port: Number(new URL(url).port), latencyMs: LATENCY_MS })
  const relay = createServer({ noDelay: true }, (client) => {
    const server = connect({ host: '127.0.0.1', port: proxy.port, noDelay: true })
    const requests: { at: number; depth: number }[] = []
    client.on('data', () => requests.push({ at: performance.now(), depth: trips.answered + 1 }))
    server.on('data', () => {
      const answered = requests.findLast(({ at }) => performance.now() - at > 0.9 * LATENCY_MS)
      trips.answered = Math.max(trips.answered, answered?.depth ?? 0)
    })
    client.on('error', () => server.destroy())
    server.on('error', () => client.destroy())
    client.pipe(server).pipe(client)
  })
  await once(relay.listen(0, '127.0.0.1').unref(), 'listening')
  t.after(() => Promise.all([relay.close(), proxy.close()]))
  return Object.assign(new URL(url), { port: (relay.address() as AddressInfo).port }).href
}

/** The readers do not trust restarts, so those that have a grace period are in it. */
async function check(t, readers: string[], writers: string[], jobs = JOBS): Promise<void> {
  const trips = { answered: 0 }
  const reader = await open(t, await Promise.all(readers.map((url) => distant(t, url, trips))))
  const counted = async (what: string, work, attempts = 1) => {
    const [before, startedAt] = [trips.answered, performance.now()]
    const result = await work().catch((error) => {
      // A stall of this process can outlast the idle timeout of a connection that has no leases.
      if (!(error instanceof StoreError) || attempts === 3) throw error
    })
    if (!result) return counted(what, work, attempts + 1)
    const summary = `${what}: ${trips.answered - before} round trips, ${Math.round(performance.now() - startedAt)} ms`
    t.diagnostic(summary)
    assert.ok(trips.answered - before <= MAX_ROUND_TRIPS, summary)
    return result
  }
  assert.deepEqual(await counted('connect', () => reader.peekRecord(FIRST.key, call)), [FIRST.value])
  const values = jobs.map(({ value }) => value)
  assert.deepEqual(await counted('list', () => listed(reader)), values.toSorted())
  const peeked = await counted('peek', () => Promise.all(jobs.map(({ key }) => reader.peekRecord(key, call))))
  assert.deepEqual(peeked.flat(), values)
  const writer = await open(t, writers)
  const claim = plainClaim('holder', { key: FIRST.key, ttlMs: longTtlMs(writer) })
  assert.equal((await writer.acquire(claim, call)).kind, 'granted')
  const holdings = await counted('inspect', () => Promise.all(jobs.map(({ key }) => reader.inspect(key, call))))
  assert.deepEqual(
    holdings.flatMap((holding) => holding?.key ?? []),
    [FIRST.key.name],
  )
  assert.equal((await writer.release(claim, call)).kind, 'released')
}

async function assertEmpty(t, urls: string[]): Promise<void> {
  const store = await open(t, urls)
  const results = [await listed(store), await store.peekRecord(FIRST.key, call), await store.inspect(FIRST.key, call)]
  assert.deepEqual(results, [[], [], null])
  await store.close()
}

/** The statistics of a table that has grown quickly describe a small one. */
async function assertPagesUseIndex(server): Promise<void> {
  await server.sql(`update pg_class set reltuples = 100, relpages = pg_relation_size(oid) / 8192
    where relname like 'lease_records%'`)
  let plan = ''
  const explain = async (text: string) => {
    plan = (await server.sql(`explain ${text.replaceAll(/\$\d/g, "''")}`)).join('\n')
    return []
  }
  const records = new PostgresRecords({ schema: 's', read: explain } as never, {} as never)
  await records.page({ valuePrefix: '', after: '', rows: 512 })
  assert.match(plan, /Index Scan using lease_records_pkey/)
}

async function start(t, starting) {
  const server = await starting
  t.after(() => server.end())
  return server
}

describe('a reader lists, peeks at and inspects many keys in a few round trips', { concurrency: 2 }, () => {
  test('postgres', async (t) => {
    const server = await start(t, postgresServer())
    await server.sql(`create role monitor login; create role strict login in role monitor;
      alter role strict set default_transaction_read_only = on`)
    const urls = (user: string) => [
      `${server.url(user)}?holdfast-schema=s&locks=session`,
      `${server.url(user)}?holdfast-schema=s&locks=table`,
    ]
    for (const url of [...urls('postgres'), ...urls('monitor')]) await assertEmpty(t, [url])
    assert.deepEqual(await server.sql("select nspname from pg_namespace where nspname in ('s', 'holdfast')"), [])
    const [session, table] = urls('postgres')
    await allowBothKinds(server, { schema: 's' })
    await writeJobs(await open(t, [table]), [FIRST])
    await server.sql(`insert into s.lease_records
      select sha256(('7:defaultjob ' || n || '#history')::bytea),
        (case when n < 1000 then 'job ' else 'other ' end || n)::bytea, now() + interval '1 day'
      from generate_series(1, 10000) n`)
    await assertPagesUseIndex(server)
    for (const url of urls('monitor'))
      await assert.rejects(listed(await open(t, [url])), /grant select on "s"\.lease_records to monitor;$/)
    await server.sql('grant usage on schema s to monitor; grant select on s.leases, s.lease_records to monitor')
    await t.test('session', (each) => check(each, [urls('strict')[0]], [`${session}&${TRUST}`]))
    await t.test('table', (each) => check(each, [urls('strict')[1]], [table]))
    const strict = await open(t, [urls('strict')[1]])
    assert.deepEqual(await strict.peekRecord(FIRST.key, call), [FIRST.value])
    await assert.rejects(strict.acquire(plainClaim('reader'), call), /read-only/)
  })

  test('mysql', async (t) => {
    const server = await start(t, mariadbServer())
    await server.sql("CREATE USER monitor@'127.0.0.1'", "GRANT SELECT ON test.* TO monitor@'127.0.0.1'")
    const urls = (user: string) =>
      ['?locks=session', '?locks=table'].map((query) => `mysql://${user}@127.0.0.1:${server.port}/test${query}`)
    for (const url of [...urls('root'), ...urls('monitor')]) await assertEmpty(t, [url])
    assert.deepEqual(await server.sql('SHOW TABLES FROM test'), [])
    const [session, table] = urls('root')
    await allowBothKinds(server)
    await writeJobs(await open(t, [table]), [FIRST])
    await server.sql(`INSERT INTO test.holdfast_lease_records
      SELECT UNHEX(SHA2(CONCAT('7:defaultjob ', seq, '#history'), 256)),
        CONCAT(IF(seq < 1000, 'job ', 'other '), seq), 9e15
      FROM test.seq_1_to_10000`)
    await t.test('session', (each) => check(each, [urls('monitor')[0]], [`${session}&${TRUST}`]))
    await t.test('table', (each) => check(each, [urls('monitor')[1]], [table]))
  })

  test('redis', async (t) => {
    const servers = await Promise.all([1, 2, 3].map(() => start(t, redisServer())))
    const rules = ['on', '>secret', '~holdfast:*', '+@read', '+info', '+time', '+eval', '+evalsha']
    for (const server of servers) await server.send('ACL', 'SETUSER', 'monitor', ...rules)
    const readers = servers.map(({ port }) => `redis://monitor:secret@127.0.0.1:${port}`)
    const writers = servers.map(({ port }) => `redis://127.0.0.1:${port}?${TRUST}`)
    await assertEmpty(
      t,
      writers.map((url) => url.split('?')[0]),
    )
    assert.equal(Number(await servers[0].send('DBSIZE')), 0)
    const prefix = `holdfast:record:${FILTER.namespace}:`
    const entries = JOBS.flatMap(({ key, value }) => [prefix + key.name, `hr1 =${value}`])
    // Every majority includes one of these.
    for (const server of servers.slice(0, 2)) await server.send('MSET', ...entries)
    await servers[0].send('EVAL', "for i = 1, 10000 do redis.call('SET', ARGV[1] .. i, 'hr1 =other') end", 0, prefix)
    await servers[0].send('SET', `${prefix}text${FILTER.nameIncludes}`, 'foreign')
    await servers[0].send('HSET', `${prefix}hash${FILTER.nameIncludes}`, 'foreign', 1)
    await t.test('single', (each) => check(each, readers.slice(0, 1), writers.slice(0, 1)))
    // The quorum would otherwise wait until the single server's client no longer counts as active.
    await servers[0].send('DEL', 'holdfast:clients')
    await t.test('quorum', (each) => check(each, readers, writers))
    const reader = await open(t, readers.slice(0, 1))
    for (const name of ['text', 'hash'])
      await assert.rejects(reader.peekRecord({ ...FIRST.key, name: name + FILTER.nameIncludes }, call), /valid record/)
  })

  test('etcd', async (t) => {
    const server = await start(t, etcdCluster())
    const urls = [`etcd://127.0.0.1:${server.port}`]
    await assertEmpty(t, urls)
    assert.equal(await server.count('holdfast'), 0)
    const others = Array.from({ length: 1_500 }, (_, n) => ({ key: { name: `a ${n}` }, value: 'job elsewhere' }))
    const puts = [...others, ...JOBS].map(({ key, value }) => ({
      requestPut: { key: btoa(`holdfast/${FILTER.namespace}/@record:${key.name}`), value: btoa(value) },
    }))
    while (puts.length > 0) await server.post('kv/txn', { success: puts.splice(0, 125) })
    await t.test('single', (each) => check(each, urls, urls))
  })

  test('zookeeper', async (t) => {
    const urls = [`zookeeper://127.0.0.1:${(await start(t, zookeeperServer())).port}`]
    await assertEmpty(t, urls)
    const jobs = JOBS.slice(0, 300)
    await writeJobs(await open(t, urls), jobs)
    await t.test('single', (each) => check(each, urls, urls, jobs))
  })
})
