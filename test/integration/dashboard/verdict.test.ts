/** The dashboard's verdict on servers that lose records. */
import assert from 'node:assert/strict'
import { describe, test } from 'node:test'
import { redisCluster } from '../../../lab/torture/servers/redis-cluster.js'
import { MASTER, sentinelSet } from '../../../lab/torture/servers/redis-sentinel.js'
import { connect } from '../../../src/connect/index.js'
import { fetchDashboard } from '../../../src/dashboard/index.js'
import { createLeases } from '../../../src/index.js'
import { cliFixture } from '../../support/cli/fixture.js'
import {
  ANY_NOTICE,
  fail,
  LOST,
  stageFleet,
  stageHealthy,
  stageTrouble,
  succeed,
  TROUBLE,
  view,
  viewer,
} from '../../support/dashboard/verdict.js'
import { slowTest } from '../../support/host/sample.js'
import { slotOfName } from '../../support/redis/cluster-fixture.js'
import { establishedPostgres, promoteInPlace } from '../../support/servers/postgres.js'
import { establishedRedis, redisServer } from '../../support/servers/redis.js'
import { mysqlPair, postgresPair } from '../../support/servers/table-pairs.js'
import { until } from '../../support/waiting/until.js'

const DAY_MS = 86_400_000
const OPTIONS = { ttlMs: 30_000, onWarning() {} }
/** A replica's regular visits take two minutes to reach them all. */
const JOB_COUNT = 20
const restored = (count: number) => new RegExp(`All ${count} .*payroll .*Failed`)
const cli = cliFixture()
const trusting = (server) => `${server.url()}?trust-restart=yes`
const PROMOTED = /Jobs (?:Nothing has failed since the store was promoted )?The store was promoted at or before/

/** A page whose process has seen no earlier state. */
async function showsAfresh(url, pattern: RegExp) {
  await using leases = await connect(url, OPTIONS)
  return await view(leases)(pattern)
}

describe('the verdict', { concurrency: 3 }, () => {
  test('Redis: a snapshot is rolled back, and then the server starts empty', async (t) => {
    const server = await redisServer({ clock: true })
    const running = cli.start(['dashboard', '--listen', '0', '--interval', '100ms', '--store', trusting(server)])
    t.after(() => Promise.resolve(running.process.kill() && running.exited).finally(() => server.end()))
    const [origin] = await running.waitForOutput(/http:\/\/127\.0\.0\.1:\d+(?=\/)/)
    const shows = viewer((query) => fetch(`${origin}/?${query}`, { headers: { connection: 'close' } }))
    const get = async (path: string) => (await fetch(origin + path, { headers: { connection: 'close' } })).text()
    {
      await using app = await connect(trusting(server), OPTIONS)
      await stageHealthy(app)
      await server.send('SAVE')
      await stageTrouble(app)
    }
    await shows(TROUBLE)
    await server.kill()
    await server.start()
    assert.match(await shows(LOST), /Records lost/)
    await until('it is scraped', async () =>
      /_failed\{key="backup"\} 1.*_failed\{key="report"\} 0/s.test(await get('/metrics')),
    )
    assert.equal(await get('/healthz'), 'ok\n')
    await showsAfresh(
      trusting(server),
      /Nothing has failed since the store started The store started at .* may be missing/,
    )
    const text = await showsAfresh(`${server.url()}?max-ttl=5m`, /The store has a problem.*The store started at/)
    assert.doesNotMatch(text, /No problems|Nothing has failed/)
    await server.kill()
    await server.start({ empty: true })
    await shows(/2 jobs need attention.*backup [^·]*Records lost/)
    await showsAfresh(trusting(server), /The store started at .*No jobs yet/)
    server.stepClock(DAY_MS + 5_000)
    assert.doesNotMatch(await showsAfresh(trusting(server), /No jobs yet/), ANY_NOTICE)
  })

  test('Redis: the notice ends when the records are restored', async (t) => {
    const server = await redisServer({ args: ['--save', ''] })
    t.after(() => server.end())
    await using app = await connect(trusting(server), OPTIONS)
    await using reader = await connect(trusting(server), OPTIONS)
    const shows = view(reader)
    await stageHealthy(app)
    await stageTrouble(app)
    await server.send('SAVE')
    await shows(TROUBLE)
    await server.send('FLUSHDB')
    await shows(LOST)
    await server.kill()
    await server.start()
    // The horizon stays. Redis gives its uptime in seconds, so the page may take the flush for the later event.
    assert.doesNotMatch((await shows(TROUBLE)).replace('The store lost records at or before', ''), /lost/)
  })

  test('Redis: after a flush, a page that is opened later soon has all the jobs of a live replica', async (t) => {
    const server = await redisServer()
    t.after(() => server.end())
    await using app = await connect(trusting(server), OPTIONS)
    await stageFleet(app, JOB_COUNT)
    await server.send('FLUSHDB')
    await showsAfresh(trusting(server), restored(JOB_COUNT))
  })

  test('Redis: a server that has become a replica is a problem of the store', async (t) => {
    const [server, master] = await Promise.all([establishedRedis(), redisServer()])
    t.after(() => Promise.all([server.end(), master.end()]))
    await using app = await connect(server.url(), OPTIONS)
    const shows = view(app)
    await stageHealthy(app)
    await shows(/No problems/)
    // The master refuses the replica, which therefore keeps its records.
    await master.send('CONFIG', 'SET', 'requirepass', 'secret')
    await server.send('REPLICAOF', '127.0.0.1', String(master.port))
    for (const query of ['', 'job=backup', 'view=leases'])
      assert.doesNotMatch(await shows(/The store has a problem .* is a replica/, query), /No problems/)
    const { code, stderr } = await cli.run(['jobs', '--check', '--store', server.url()])
    assert.equal(code, 0, stderr)
    assert.match(stderr, /warning: .* is a replica/)
    await server.send('REPLICAOF', 'NO', 'ONE')
    await shows(/^ Jobs (?!.*has a problem)/)
  })

  test('Redis: jobs and history name the horizon for a day, but not for a check or a program', async (t) => {
    const server = await redisServer({ clock: true })
    t.after(() => server.end())
    {
      await using app = await connect(trusting(server), OPTIONS)
      await stageHealthy(app)
    }
    const countNotices = async (args: string) => {
      const { code, stderr } = await cli.run([...args.split(' '), '--store', trusting(server)])
      assert.equal(code, 0, stderr)
      return stderr.match(/the store started at .*; earlier runs and pauses may be missing/g)?.length ?? 0
    }
    const calls = ['jobs', 'history backup', 'jobs --check', 'jobs --json', 'history --json backup']
    assert.deepEqual(await Promise.all(calls.map(countNotices)), [1, 1, 0, 0, 0])
    assert.match((await cli.run(['jobs', '--store', trusting(server)])).stderr, /the list may be incomplete/)
    server.stepClock(DAY_MS + 5_000)
    assert.equal(await countNotices('jobs'), 0)
  })

  test('Redis: a durable server that restarts gets no notice', async (t) => {
    const server = await establishedRedis()
    t.after(() => server.end())
    await using app = await connect(server.url(), OPTIONS)
    await stageHealthy(app)
    await server.kill()
    await server.start()
    assert.doesNotMatch(await showsAfresh(server.url(), /No problems/), ANY_NOTICE)
  })

  test('a quorum gets the notice only if too few members have kept their data', async (t) => {
    const servers = await Promise.all([establishedRedis(), establishedRedis(), redisServer()])
    t.after(() => Promise.all(servers.map((server) => server.end())))
    assert.doesNotMatch(await showsAfresh(servers.map(trusting), /No jobs yet/), ANY_NOTICE)
    await servers[0].kill()
    await servers[0].start({ empty: true })
    await showsAfresh(servers.map(trusting), /The store started at/)
  })

  test('Sentinel: a failover loses what was not replicated', async (t) => {
    const set = await sentinelSet()
    t.after(() => set.end())
    const url = `redis+sentinel://${set.addresses.map(({ host, port }) => `${host}:${port}`).join()}/${MASTER}`
    const hurried = `${url}?trust-restart=yes`
    await using reader = await connect(hurried, OPTIONS)
    const shows = view(reader)
    {
      await using app = await connect(hurried, OPTIONS)
      await stageHealthy(app)
      await set.waitUntilSettled()
      await set.stallReplication()
      await stageTrouble(app)
    }
    assert.doesNotMatch(await shows(TROUBLE), /promoted/)
    await set.replaced(await set.killMaster())
    await shows(LOST)
    const careful = `${url}?max-ttl=1s`
    await using app = await connect(careful, { ...OPTIONS, ttlMs: 1_000 })
    await view(app)(PROMOTED)
    // The first request for a lease records the time, which every reader then sees.
    app.tryAcquire('first').catch(() => {})
    await shows(/has lost records.*The store was promoted/)
  })

  test('Sentinel: the jobs that a failover has lost return, and both pages name their horizon', async (t) => {
    const set = await sentinelSet()
    t.after(() => set.end())
    const url = `redis+sentinel://${set.addresses.map(({ host, port }) => `${host}:${port}`).join()}/${MASTER}`
    await using app = await connect(`${url}?trust-restart=yes`, OPTIONS)
    await succeed(app, 'backup')
    const master = await set.master()
    await master.send('SET', 'marker', '1')
    for (const server of set.servers)
      await until('it is replicated', async () => !!(await server.send('GET', 'marker')))
    await set.stallReplication()
    await fail(app, 'backup')
    await stageFleet(app, JOB_COUNT)
    await set.replaced(await set.killMaster())
    await showsAfresh(`${url}?trust-restart=yes`, restored(JOB_COUNT + 1))
    await using reader = await connect(`${url}?max-ttl=1s`, { ...OPTIONS, ttlMs: 1_000 })
    await view(reader)(/ backup Nothing has failed since the store was promoted/, 'job=backup')
    await view(reader, { prefix: 'backup' })(/ Jobs Nothing has failed since the store was promoted/)
  })

  slowTest('Cluster: a failover is reported, with the time that a client has recorded', async (t) => {
    const cluster = await redisCluster()
    t.after(() => cluster.end())
    const url = `redis+cluster://127.0.0.1:${cluster.ports[0]}`
    await using reader = await connect(`${url}?trust-restart=yes`, OPTIONS)
    const shows = view(reader)
    assert.doesNotMatch(await shows(/The store started at/), /promoted/)
    await cluster.manualFailover(slotOfName('first'))
    await using app = await connect(`${url}?max-ttl=1s`, { ...OPTIONS, ttlMs: 1_000 })
    await view(app)(PROMOTED)
    app.acquire('first').catch(() => {})
    await shows(PROMOTED)
  })

  test('PostgreSQL: a promotion loses what was not replicated', async (t) => {
    const { standby, primary, clients, trusting, cutOff, failOver } = await postgresPair(t)
    let store = primary
    const current = new Proxy(primary, {
      get: (_, name) => (typeof store[name] === 'function' ? store[name].bind(store) : store[name]),
    })
    const [app, shows] = [createLeases(primary, OPTIONS), view(createLeases(current, OPTIONS))]
    await stageHealthy(app)
    assert.doesNotMatch(await shows(/No problems.*All 3/), ANY_NOTICE)
    await cutOff()
    await stageTrouble(app)
    await shows(TROUBLE)
    await failOver()
    store = clients['a pool']
    await shows(LOST)
    const afresh = (pattern: RegExp) => view(createLeases(clients.PgBouncer, OPTIONS))(pattern)
    await afresh(PROMOTED)
    await succeed(createLeases(trusting, OPTIONS), 'after')
    await standby.stopFast()
    standby.stepClock(60_000)
    await standby.start()
    await afresh(PROMOTED)
    standby.stepClock(DAY_MS)
    assert.doesNotMatch(await afresh(/No problems/), ANY_NOTICE)
  })

  test('PostgreSQL: a standby gets no all-clear, and the jobs that its promotion has lost return', async (t) => {
    const { primary, clients, trusting, cutOff, failOver } = await postgresPair(t)
    let store = primary
    const current = new Proxy(primary, {
      get: (_, name) => (typeof store[name] === 'function' ? store[name].bind(store) : store[name]),
    })
    await using app = createLeases(current, OPTIONS)
    await cutOff()
    await stageFleet(app, JOB_COUNT)
    const handler = fetchDashboard(createLeases(clients['an ORM'], OPTIONS), { canRead: 'checked-by-server' })
    const page = async () => (await handler(new Request('http://localhost/'))).text()
    await until('the standby is reported', async () => /The store (?:cannot be read|has a problem)/.test(await page()))
    await failOver()
    store = trusting
    const shows = view(createLeases(clients['a pool'], OPTIONS))
    await shows(restored(JOB_COUNT + 1))
    await shows(/ setup Nothing has failed since the store was promoted/, 'job=setup')
  })

  test('PostgreSQL: a restart gets no notice, and session locks report a promotion', async (t) => {
    const server = await establishedPostgres()
    t.after(() => server.end())
    const url = `${server.url()}?locks=session&trust-restart=yes`
    const run = async (slot: string) => {
      await using app = await connect(url, OPTIONS)
      await succeed(app, 'backup', slot)
    }
    await run('first')
    await server.stopNow()
    await server.start()
    assert.doesNotMatch(await showsAfresh(url, /No problems/), ANY_NOTICE)
    await promoteInPlace(server)
    await showsAfresh(url, PROMOTED)
    await run('second')
    server.stepClock(120_000)
    await showsAfresh(url, PROMOTED)
  })

  test('MariaDB: a promotion is reported', async (t) => {
    const { replica, primary, clients, trusting, cutOff, failOver } = await mysqlPair(t)
    const afresh = (store, pattern: RegExp) => view(createLeases(store, OPTIONS))(pattern)
    assert.doesNotMatch(await afresh(primary, /No problems/), ANY_NOTICE)
    await cutOff()
    await fail(createLeases(primary, OPTIONS), 'setup')
    await failOver()
    await afresh(clients['a pool'], PROMOTED)
    await succeed(createLeases(trusting, OPTIONS), 'after')
    await replica.kill()
    replica.stepClock(60_000)
    await replica.start()
    await afresh(clients['an ORM'], PROMOTED)
  })
})
