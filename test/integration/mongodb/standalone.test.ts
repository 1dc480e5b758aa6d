/** Errors, privileges, network faults and the CLI, on one server that requires a login. */
import assert from 'node:assert/strict'
import { cpSync, mkdirSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { after, describe, type TestContext, test } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import { type Db, MongoClient } from 'mongodb'
import { freePort } from '../../../lab/torture/servers/ports.js'
import { mongodbAdapter } from '../../../src/connect/mongodb.js'
import { parseStoreUrl } from '../../../src/connect/store-url.js'
import { createLeases, type LeaseWarning, systemEnvironment } from '../../../src/index.js'
import { keyHash } from '../../../src/stores/cas.js'
import { mongodbStore } from '../../../src/stores/mongodb.js'
import { tcpProxy } from '../../../src/verification/faults/index.js'
import { checkSimultaneousCallers } from '../../support/checks/liveness-checks.js'
import { cliFixture, MAIN, ONE_LINE } from '../../support/cli/fixture.js'
import { plainClaim } from '../../support/core/claims.js'
import { mongodbServer } from '../../support/servers/mongodb.js'
import { until } from '../../support/waiting/until.js'

const cli = cliFixture()
const server = await mongodbServer([
  '--auth',
  '--setParameter=scramSHA256IterationCount=5000',
  '--setParameter=ttlMonitorSleepSecs=1',
])
const url = (user: string, query = '', port = server.port) =>
  `mongodb://${user}:s3cret@127.0.0.1:${port}/app?authSource=admin${query}`
await server.member.command({ createUser: 'root', pwd: 's3cret', roles: ['root'] })
const root = await MongoClient.connect(url('root'))
after(() => root.close().then(server.end))
for (const [name, actions] of Object.entries({
  app: ['find', 'insert', 'update', 'createIndex', 'listIndexes'],
  minimal: ['find', 'insert', 'update', 'listIndexes'],
  unlisting: ['find', 'insert', 'update', 'createIndex'],
  reader: ['find'],
})) {
  const privileges = [{ resource: { db: 'app', collection: '' }, actions }]
  await root.db('admin').command({ createRole: name, privileges, roles: [] })
  await root.db('admin').command({ createUser: name, pwd: 's3cret', roles: [name] })
}

const openStore = (address: string) => mongodbAdapter.open(parseStoreUrl(address), {})
const call = () => ({ signal: AbortSignal.timeout(20_000) })

async function open(t: TestContext, address: string, waitForStore = false) {
  const store = await openStore(address)
  const warnings: LeaseWarning[] = []
  const leases = createLeases(store, { ttlMs: 120_000, waitForStore, onWarning: (warning) => warnings.push(warning) })
  t.after(() => leases.close())
  const findings = async () => (await store.probe(call())).findings.map(({ message }) => message).join('\n')
  return { store, leases, warnings, findings }
}

async function proxied(t: TestContext) {
  const proxy = await tcpProxy({ port: server.port })
  t.after(() => proxy.close())
  return proxy
}

// This client stays idle while the other tests run.
const idle = await openStore(url('app', '&appName=idle&serverMonitoringMode=poll'))
after(() => idle.close())
const idleKey = { namespace: 'default', name: 'idle' }
await Promise.all(Array.from({ length: 20 }, () => idle.inspect(idleKey, call())))
async function idleConnections() {
  const pipeline = [{ $currentOp: { idleConnections: true, allUsers: true } }, { $match: { appName: 'idle' } }]
  const all = await root.db('admin').aggregate(pipeline).toArray()
  return all.map(({ connectionId }) => connectionId)
}
const burst = await idleConnections()

describe('the collection', () => {
  test('gets the documented entry and a TTL index, also from a process that closes at once', async (t) => {
    const { leases, warnings } = await open(t, url('app', '&holdfast-collection=format'))
    await leases.run('report', () => {})
    await leases.close()
    const collection = root.db().collection<{ _id: string; deleteAfter: Date }>('format')
    const entry = await collection.findOne({ _id: keyHash({ namespace: 'default', name: 'report' }) })
    assert.deepEqual(Object.keys(entry ?? {}), ['_id', 'ns', 'version', 'value', 'deleteAfter'])
    assert.ok(Number(entry?.deleteAfter) > Date.now() + 3_000_000)
    await until('the index exists', async () => (await collection.indexes()).at(-1)?.expireAfterSeconds === 0)
    assert.deepEqual(warnings, [])
  })

  test('works without the index, and says how to create it', async (t) => {
    const { leases, warnings, findings } = await open(t, url('minimal', '&holdfast-collection=bare'))
    assert.match(await findings(), /app\.bare has no TTL index/)
    await leases.run('report', () => {})
    await until('the store warns', async () => warnings.length > 0)
    assert.equal(warnings[0]?.code, 'HOLDFAST_PRUNE_FAILED')
    assert.match(warnings[0].message, /getCollection\("bare"\)\.createIndex/)
    assert.match(await findings(), /no TTL index/)
    await root.db().collection('bare').createIndex({ deleteAfter: 1 }, { expireAfterSeconds: 0 })
    assert.doesNotMatch(await findings(), /index/)
    const next = await open(t, url('minimal', '&holdfast-collection=bare'))
    await next.leases.run('other', () => {})
    await next.leases.close()
    assert.deepEqual(next.warnings, [])
  })

  test('does not warn of an index that another replica is about to create', async (t) => {
    const collection = await root.db().createCollection('young')
    const { leases, warnings } = await open(t, url('app', '&holdfast-collection=young'))
    await leases.check()
    await until('the index exists', async () => (await collection.indexes()).at(-1)?.expireAfterSeconds === 0)
    assert.deepEqual(warnings, [])
  })

  test('warns if another index is in the way of the TTL index', async (t) => {
    await root.db().collection('blocked').createIndex({ deleteAfter: 1 })
    const { leases } = await open(t, url('app', '&holdfast-collection=blocked'))
    const { findings } = await leases.check()
    const { level, message } = findings.find(({ message }) => /no TTL index/.test(message)) ?? assert.fail()
    assert.equal(level, 'warning')
    const [, name, command] = /drop the index .* the name (\w+), and run (.*)/.exec(message) ?? assert.fail(message)
    await root.db().collection('blocked').dropIndex(name)
    await new Function('db', `return ${command}`)({ getCollection: (each: string) => root.db().collection(each) })
    assert.doesNotMatch(JSON.stringify((await leases.check()).findings), /no TTL index/)
  })

  const BROAD = [{ deleteAfter: 1 }, { expireAfterSeconds: 0 }] as const
  const ownDocument = (deleteAfter = new Date(0)) => ({ ns: 'shop', version: '2', value: '{"total":5}', deleteAfter })
  const isPartial = async (name: string) =>
    (await root.db().collection(name).indexes()).some((index) => index.partialFilterExpression)

  /** An entry that is due is added after the document, so a pass that has deleted it has seen both. */
  async function assertSparesDocuments(name: string) {
    const collection = root.db().collection(name)
    await until('the index is partial', () => isPartial(name))
    const { _id, ...entry } = (await collection.findOne()) ?? assert.fail()
    const own = await collection.insertOne(ownDocument())
    const due = await collection.insertOne({ ...entry, deleteAfter: new Date(1) })
    await until('the entry is deleted', async () => !(await collection.findOne({ _id: due.insertedId })))
    assert.ok(await collection.findOne({ _id: own.insertedId }))
  }

  test("keeps the application's documents, also if a process of 0.9.5 asks for its index", async (t) => {
    await root.db().createCollection('shared', { collation: { locale: 'en', alternate: 'shifted' } })
    const { leases } = await open(t, url('app', '&holdfast-collection=shared'))
    await leases.run('report', () => {})
    await until('the index exists', () => isPartial('shared'))
    const broad = { name: 'deleteAfter_1', key: BROAD[0], ...BROAD[1] }
    await assert.rejects(root.db().command({ createIndexes: 'shared', indexes: [broad] }), ({ code }) =>
      [85, 86].includes(code),
    )
    await assertSparesDocuments('shared')
  })

  test('has the index of 0.9.5 replaced if it covers only entries and the user may do so', async (t) => {
    await root
      .db()
      .collection('upgraded')
      .createIndex(...BROAD)
    for (const user of ['minimal', 'app', 'root']) {
      assert.equal(await isPartial('upgraded'), false)
      const { leases, warnings } = await open(t, url(user, '&holdfast-collection=upgraded'))
      await leases.run('report', () => {})
      if (user === 'root') await assertSparesDocuments('upgraded')
      await leases.close()
      assert.deepEqual(warnings, [])
    }
  })

  test('keeps the index of 0.9.5 without a warning if the user may not list indexes', async (t) => {
    await root
      .db()
      .collection('unlisted')
      .createIndex(...BROAD)
    const { leases, warnings } = await open(t, url('unlisting', '&holdfast-collection=unlisted'))
    await leases.run('report', () => {})
    await leases.close()
    assert.deepEqual(warnings, [])
  })

  test('lets another store renew and release a lease while the index of 0.9.5 covers other documents', async (t) => {
    const collection = root.db().collection('handed')
    await collection.createIndex(...BROAD)
    const address = url('app', '&holdfast-collection=handed')
    const [first, second] = [await open(t, address), await open(t, address)]
    const claim = plainClaim('held', { ttlMs: 120_000 })
    const grant = await first.store.acquire(claim, call())
    assert.equal(grant.kind, 'granted')
    await collection.insertOne(ownDocument(new Date(Date.now() + 3_600_000)))
    assert.equal((await second.store.renew({ ...claim, fence: grant.fence }, call())).kind, 'renewed')
    assert.equal((await second.store.release(claim, { ...call(), keepMs: 60_000 })).kind, 'released')
    await assert.rejects(second.leases.tryAcquire('other'), /deletes documents that are not holdfast's/)
  })

  test('is refused while the index of 0.9.5 covers other documents, but not by a running process', async (t) => {
    const collection = root.db().collection('mixed')
    await collection.createIndex(...BROAD)
    const running = await open(t, url('app', '&holdfast-collection=mixed'))
    const lease = await running.leases.acquire('held')
    await collection.insertOne(ownDocument(new Date(Date.now() + 3_600_000)))
    await lease.renew()
    await running.leases.run('other', () => {})
    await lease.release()

    const { leases } = await open(t, url('root', '&holdfast-collection=mixed'))
    const refusal = /deleteAfter_1 of app\.mixed deletes documents that are not holdfast's/
    await assert.rejects(leases.tryAcquire('other'), refusal)
    await assert.rejects(leases.check(), refusal)
    await collection.dropIndex('deleteAfter_1')
    await collection.createIndex(BROAD[0], { ...BROAD[1], name: 'mine' })
    await leases.run('new', () => {})
    await until('the store has its own index', () => isPartial('mixed'))
    assert.ok(await collection.indexExists('mine'))
  })

  test('is listed completely, beyond one page', async (t) => {
    const { leases } = await open(t, url('app', '&holdfast-collection=many'))
    await using _lease = await leases.acquire('last')
    const collection = root.db().collection<{ _id: string }>('many')
    const value = JSON.stringify({ v: 1, counter: '1', freeAt: 0, key: { namespace: 'default', name: 'free' } })
    const entry = await collection.findOne()
    await collection.insertMany(Array.from({ length: 5_001 }, (_, i) => ({ ...entry, _id: `!${i}`, value })))
    const keys = []
    for await (const { key } of leases.list()) keys.push(key)
    assert.deepEqual(keys, ['last'])
  })

  test('is refused if it is capped, a time series or a view, whatever the privileges', async (t) => {
    for (const [name, options, message] of [
      ['capped', { capped: true, size: 4_096, max: 1 }, /app\.capped is capped/],
      ['series', { timeseries: { timeField: 'deleteAfter' } }, /app\.series is a time series/],
      ['view', { viewOn: 'other', pipeline: [] }, /app\.view is a view/],
    ] as const) {
      const collection = await root.db().createCollection(name, options)
      const users = await Promise.all(
        ['root', 'minimal'].map((user) => open(t, url(user, `&holdfast-collection=${name}`))),
      )
      for (const { leases, store } of users) {
        await assert.rejects(leases.tryRun('key', String), { code: 'ERR_LEASE_UNSAFE', message })
        assert.match((await store.probe(call())).findings.find(({ level }) => level === 'unsafe')?.message, message)
      }
      assert.equal(await collection.countDocuments(), 0)
      await collection.drop()
      for (const { leases } of users) assert.equal(await leases.run('key', () => 'ran'), 'ran')
    }
  })

  test('is refused within a minute of becoming capped, but a holder can release', async (t) => {
    const system = systemEnvironment()
    let skippedMs = 0
    const now = () => system.clock.now() + skippedMs
    const clock = { now, wall: () => system.clock.wall(), timer: system.clock.timer.bind(system.clock) }
    const store = mongodbStore(root.db(), { collection: 'converted', environment: { ...system, clock } })
    const leases = createLeases(store, { ttlMs: 120_000, onWarning() {} })
    t.after(() => leases.close())
    const lease = await leases.acquire('held')
    // The server refuses this while it builds the TTL index.
    await until('the collection is capped', () =>
      root
        .db()
        .command({ convertToCapped: 'converted', size: 1e6 })
        .then(Boolean, () => false),
    )
    skippedMs = 60_000
    const isRefused = () =>
      leases
        .tryRun('key', () => {})
        .then(
          () => false,
          ({ code }) => code === 'ERR_LEASE_UNSAFE',
        )
    await until('the store refuses', isRefused)
    assert.equal(await lease.release(), 'released')
  })

  test('is checked once, however many calls start together', async () => {
    const db = root.db()
    let checks = 0
    const command = (...args: Parameters<typeof db.command>) => {
      if ('listCollections' in args[0]) checks++
      return db.command(...args)
    }
    await using leases = createLeases(mongodbStore({ databaseName: 'app', command }), { ttlMs: 120_000 })
    for (const _ of [1, 2]) await Promise.all(['a', 'b', 'c'].map((key) => leases.run(key, () => {})))
    assert.equal(checks, 1)
  })

  test('is checked only for a new entry, apart from its indexes, and by no command twice', async (t) => {
    await root.db().createCollection('counted')
    const client = await MongoClient.connect(url('minimal'))
    t.after(() => client.close())
    const commandsOfFirstLease = async () => {
      const sent: string[] = []
      const command = (...args: Parameters<Db['command']>) => {
        sent.push(Object.keys(args[0])[0])
        return client.db().command(...args)
      }
      const store = mongodbStore({ databaseName: 'app', command }, { collection: 'counted' })
      await using leases = createLeases(store, { ttlMs: 120_000, onWarning() {} })
      await leases.run('key', () => {})
      return sent
    }
    const checks = ['listCollections', 'listIndexes', 'listCollections', 'explain']
    assert.deepEqual((await commandsOfFirstLease()).slice(0, 6), ['aggregate', ...checks, 'findAndModify'])
    assert.deepEqual(await commandsOfFirstLease(), ['aggregate', 'listIndexes', 'findAndModify', 'findAndModify'])
  })

  test('works if its kind cannot be checked, which only the probe reports', async () => {
    const db = root.db()
    const refusal = Object.assign(new Error('not allowed'), { code: 8_000 })
    const command = (...args: Parameters<typeof db.command>) =>
      'listCollections' in args[0] ? Promise.reject(refusal) : db.command(...args)
    const codes: string[] = []
    const store = mongodbStore({ databaseName: 'app', command }, { collection: 'unchecked' })
    await using leases = createLeases(store, { ttlMs: 120_000, onWarning: ({ code }) => codes.push(code) })
    assert.equal(await leases.run('key', () => 'ran'), 'ran')
    assert.deepEqual(codes, [])
    const { findings } = await store.probe({ signal: AbortSignal.timeout(20_000) })
    assert.match(findings.map(({ message }) => message).join(), /whether app\.unchecked is capped.*listCollections/)
  })

  test('keeps a held entry under any TTL index, clustered expiry or collation', async (t) => {
    const db = root.db()
    await db.createCollection('clustered', { clusteredIndex: { key: { _id: 1 }, unique: true }, expireAfterSeconds: 1 })
    await db.createCollection('collated', { collation: { locale: 'en', strength: 1, numericOrdering: true } })
    for (const field of ['ns', 'version', 'value', 'deleteAfter'])
      await db.collection('collated').createIndex({ [field]: 1 }, { expireAfterSeconds: 0 })
    const held = []
    for (const name of ['clustered', 'collated']) {
      const { leases } = await open(t, url('app', `&holdfast-collection=${name}&w=0&readPreference=secondary`))
      held.push(await leases.acquire('key'), await leases.acquire('KEY'))
    }
    const passes = async () => (await db.admin().serverStatus()).metrics.ttl.passes
    const before = await passes()
    await until('the server has deleted what has expired', async () => (await passes()) >= before + 3)
    for (const lease of held) assert.equal(await lease.release(), 'released')
  })

  test('fails at once if another unique index rejects the entry', async (t) => {
    await root.db().collection('users').createIndex({ email: 1 }, { unique: true })
    await root.db().collection('users').insertOne({})
    const { leases } = await open(t, url('app', '&holdfast-collection=users'))
    await assert.rejects(leases.acquire('key'), /email_1.*collection of its own/)
  })
})

describe('errors', () => {
  test('a missing privilege ends the wait, and doctor names it', async (t) => {
    const { leases, findings } = await open(t, url('reader', '&holdfast-collection=denied'))
    await assert.rejects(
      leases.acquire('key'),
      /not authorized on app\. Log in as a user with the find, insert and update/,
    )
    assert.equal(await leases.inspect('key'), null)
    assert.match(await findings(), /may not insert or update in app\.denied/)
  })

  test('a validator or a database name in another letter case ends the wait', async (t) => {
    await root.db().createCollection('validated', { validator: { email: { $exists: true } } })
    for (const [address, message] of [
      [url('app', '&holdfast-collection=validated'), /failed validation\. Give holdfast a collection of its own/],
      [url('root').replace('/app', '/App'), /different case.*Check the spelling and letter case/],
    ] as const) {
      const { leases } = await open(t, address, true)
      await assert.rejects(leases.acquire('key', { signal: AbortSignal.timeout(5_000) }), { message })
    }
  })

  test('the CLI reports one line without secrets, and runs nothing', async () => {
    const secrets = '&tlsCertificateKeyFilePassword=s3cret'
    for (const [store, code, expected] of [
      [url('nobody', secrets), 69, /Authentication failed\. Check the user, the password and authSource/],
      [server.url(), 69, /requires authentication/],
      [url('app', secrets, await freePort()), 69, /no server is reachable: .*ECONNREFUSED/],
      [url('app', `${secrets}&collection=s3cret`), 64, /options: "collection"; did you mean holdfast-collection\?/],
    ] as const) {
      const {
        code: got,
        stdout,
        stderr,
      } = await cli.run(['run', '-n', '--ttl=2m', '--store', store, 'k', '--', 'echo', 'ran'])
      assert.deepEqual([got, stdout], [code, ''], stderr)
      assert.match(stderr, ONE_LINE)
      assert.match(stderr, expected)
      assert.doesNotMatch(stderr, /s3cret/)
    }
  })

  test('a wrong replica set or TLS setting is named, on every call', async (t) => {
    for (const [query, message] of [
      ['&replicaSet=other', /not a member of the replica set "other" \(it belongs to none\)/],
      ['&ssl=true', /if the server has no TLS, set tls \(or ssl\) to false/],
    ] as const) {
      const { store } = await open(t, url('app', query))
      for (const _ of [1, 2]) await assert.rejects(store.probe(call()), { message })
    }
  })

  test('an old driver is told from a missing one', async () => {
    const root = join(MAIN, '../../../..')
    const copy = join(cli.directory, 'old-driver')
    for (const path of ['package.json', 'dist/bundle']) cpSync(join(root, path), join(copy, path), { recursive: true })
    mkdirSync(join(copy, 'node_modules/mongodb'), { recursive: true })
    writeFileSync(join(copy, 'node_modules/mongodb/package.json'), '{ "version": "6.3.0" }')
    const args = [join(copy, 'dist/bundle/cli/main.js'), 'ls', '--store', url('app')]
    const { stderr } = await cli.spawn(process.execPath, args).ended
    assert.match(stderr, /6\.13 or later, but found 6\.3\.0; run "npm install mongodb@latest"/)
  })

  test("an application's client that never connected gets advice", async (t) => {
    const client = new MongoClient(server.url(await freePort()), { serverSelectionTimeoutMS: 50 })
    t.after(() => client.close())
    const store = mongodbStore(client.db())
    await assert.rejects(store.probe(call()), /ECONNREFUSED/)
    await assert.rejects(store.probe(call()), /call client\.connect\(\)/)
  })
})

describe('the network', () => {
  test('every call runs under steady load at a 60 ms round trip', async (t) => {
    const proxy = await proxied(t)
    proxy.delay(30)
    const { leases } = await open(t, url('app', '&connectTimeoutMS=30000', proxy.port))
    await leases.run('distant', () => {})
    const calls = []
    for (let i = 0; i < 30; i++, await sleep(40)) calls.push(leases.tryRun(`distant ${i}`, () => {}))
    assert.equal((await Promise.all(calls)).filter(({ ran }) => ran).length, calls.length)
  })

  test('one of several simultaneous callers wins', (t) => checkSimultaneousCallers(t, () => openStore(url('app'))))

  test('a store that starts during an outage recovers', async (t) => {
    const proxy = await proxied(t)
    proxy.refuse()
    const { store, leases } = await open(t, url('app', '&serverSelectionTimeoutMS=1000', proxy.port), true)
    const counted = proxy.counts.connections
    await until('the driver has given up and started again', async () => {
      await assert.rejects(store.probe(call()), { effect: 'none' })
      return proxy.counts.connections > counted + 3
    })
    proxy.heal()
    assert.equal(await leases.run('outage', { waitMs: 20_000 }, () => 'ran'), 'ran')
  })

  test('a full pool of silent connections costs one call', async (t) => {
    const proxy = await proxied(t)
    // The driver's own monitoring must not come to the rescue.
    const options = { maxPoolSize: 12, minPoolSize: 12, heartbeatFrequencyMS: 600_000 }
    const client = new MongoClient(url('app', '', proxy.port), options)
    let ready = 0
    client.on('connectionReady', () => ready++)
    t.after(() => client.close())
    await client.connect()
    await until('the pool is full', async () => ready === 12)
    const store = mongodbStore(client.db())
    t.after(() => store.close())
    proxy.silence()
    const key = { namespace: 'default', name: 'silent' }
    await assert.rejects(store.inspect(key, { signal: AbortSignal.timeout(100) }), { effect: 'none' })
    await until('the connections are replaced', async () => ready > 12)
    assert.equal(await store.inspect(key, call()), null)
  })

  test('calls that time out on a slow server keep their connections', async (t) => {
    const proxy = await tcpProxy({ port: server.port })
    t.after(() => proxy.close())
    const store = await openStore(url('app', '&maxPoolSize=4&serverMonitoringMode=poll', proxy.port))
    t.after(() => store.close())
    const inspect = (signal: AbortSignal) => store.inspect({ namespace: 'slow', name: 'key' }, { signal })
    const fillPool = () => Promise.all(Array.from({ length: 40 }, () => inspect(call().signal)))
    proxy.delay(20)
    await fillPool()
    await fillPool()
    const before = proxy.counts.connections
    proxy.delay(300)
    const timeout = new AbortController()
    const answered = inspect(call().signal)
    await sleep(200)
    const late = [inspect(timeout.signal), inspect(timeout.signal)].map((each) => assert.rejects(each))
    await answered
    timeout.abort()
    await Promise.all(late)
    proxy.delay(20)
    await fillPool()
    await fillPool()
    assert.equal(proxy.counts.connections, before)
  })

  test('a write whose reply is lost in a reset is granted once', async () => {
    const db = root.db()
    let writes = 0
    const command = async (...args: Parameters<typeof db.command>) => {
      const reply = await db.command(...args)
      if ('findAndModify' in args[0] && writes++ === 0) throw new Error('read ECONNRESET')
      return reply
    }
    await using leases = createLeases(mongodbStore({ databaseName: 'app', command }), { ttlMs: 120_000 })
    await using lease = await leases.tryAcquire('reset')
    assert.equal(writes, 2)
    assert.equal((await leases.inspect('reset'))?.fence, lease?.fence)
  })
})

test('run, ls, show, revoke and doctor', async () => {
  const env = { HOLDFAST_STORE: url('app', '&holdfast-collection=cli') }
  const holder = cli.start(
    ['run', '--ttl=30s', '--label', 'first', 'job', '--', 'sh', '-c', 'echo "fence $HOLDFAST_FENCE"; exec sleep 60'],
    { env },
  )
  const [, fence] = await holder.waitForOutput(/fence (\d+)/)
  const show = await cli.run(['show', '--json', 'job'], { env })
  assert.equal(show.code, 0, show.stderr)
  const shown = JSON.parse(show.stdout)
  assert.deepEqual([shown.state, shown.label, shown.fence], ['held', 'first', fence])
  assert.match((await cli.run(['ls'], { env })).stdout, /job .*first/)
  assert.equal((await cli.run(['revoke', 'job'], { env })).code, 0)
  assert.equal(await holder.exited, 76)
  const doctor = await cli.run(['doctor'], { env })
  assert.equal(doctor.code, 0, doctor.stderr)
  assert.match(doctor.stdout, /^mongodb at 127\.0\.0\.1:\d+, database app.*standalone/s)
})

test('the connections of a burst are closed, but one stays open', async () => {
  assert.ok(burst.length > 3, `the burst opened ${burst.length} connections`)
  // The driver's monitor has the other one.
  await until('two connections are left', async () => (await idleConnections()).length <= 2, 45_000)
  await idle.inspect(idleKey, call())
  const left = await idleConnections()
  assert.ok(left.length === 2 && left.every((id) => burst.includes(id)), `${left} are not two of ${burst}`)
})
