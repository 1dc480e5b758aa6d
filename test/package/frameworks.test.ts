/** Type-checks `examples/frameworks` and runs the examples on the real packages. */
import assert from 'node:assert/strict'
import { randomUUID } from 'node:crypto'
import { once } from 'node:events'
import { cpSync, symlinkSync, writeFileSync } from 'node:fs'
import { createRequire } from 'node:module'
import { join } from 'node:path'
import { after, before, describe, test } from 'node:test'
import { setImmediate, setTimeout as sleep } from 'node:timers/promises'
import knex from 'knex'
import BetterSqliteClient from 'knex/lib/dialects/better-sqlite3/index.js'
import { connect } from '../../src/connect/index.js'
import { createLeases, type Lease } from '../../src/index.js'
import { runCoordinator } from '../../src/integrations/node-cron/index.js'
import { memoryStore } from '../../src/stores/memory.js'
import { deferred } from '../../src/util/async.js'
import { faultyStore } from '../../src/verification/faults/index.js'
import { testLeases } from '../../src/verification/testing/index.js'
import { cliFixture, eventually } from '../support/cli/fixture.js'
import { consumerTool, linkPackage, ROOT, run, writeFiles } from '../support/host/packaging.js'
import { establishedRedis } from '../support/servers/redis.js'
import { Database } from '../support/sqlite/better-sqlite3.js'
import { until } from '../support/waiting/until.js'

const cli = cliFixture()
const app = writeFiles(cli.directory, { 'package.json': '{ "type": "module" }' })
const example = (name: string) => import(join(app, `${name}.js`))
const redis = await establishedRedis()
const replicas = () => Promise.all([connect(redis.url()), connect(redis.url())])

before(async () => {
  cpSync(join(ROOT, 'examples/frameworks'), app, { recursive: true })
  for (const name of ['@types/node', 'fastify', 'knex']) linkPackage(app, name)
  for (const name of ['@nestjs', 'bullmq', 'node-cron'])
    symlinkSync(consumerTool(name), join(app, 'node_modules', name))
  symlinkSync(ROOT, join(app, 'node_modules/holdfast'))
  await run(process.execPath, [join(ROOT, 'node_modules/typescript/bin/tsc')], app)
})
after(() => redis.end())

test('node-cron: two replicas run each scheduled time once', async () => {
  const { scheduleReport } = await example('node-cron')
  const runs: { time: number; key: string; held: boolean }[] = []
  const report = async (time: Date, { key, held }: Lease) => runs.push({ time: time.getTime(), key, held })
  const stops = await Promise.all((await replicas()).map((leases) => scheduleReport(leases, '* * * * * *', report)))
  await eventually('two runs', () => runs.length >= 2).finally(() => Promise.all(stops.map((stop) => stop())))
  assert.equal(new Set(runs.map(({ time }) => time)).size, runs.length)
  assert.ok(runs.every(({ key, held }) => key === 'cron:report' && held))
})

test('node-cron: an inline task waits for the store, and a background task does not', async (t) => {
  const cron = createRequire(join(app, 'package.json'))('node-cron')
  const store = faultyStore(memoryStore())
  await using leases = createLeases(store)
  const coordinator = runCoordinator(leases, cron)
  await leases.run('warm', () => {})
  store.fail('none')
  const logger = { info() {}, warn() {}, error() {}, debug() {} }
  const options = { distributed: true, runCoordinator: coordinator, noOverlap: true, logger }
  const ticks: number[] = []
  const inline = cron.schedule('* * * * * *', ({ date }) => ticks.push(date.getTime()), { ...options, name: 'inline' })
  writeFileSync(join(app, 'task.cjs'), 'exports.task = () => {}')
  const background = cron.createTask('* * * * * *', join(app, 'task.cjs'), { ...options, name: 'background' })
  t.after(() => Promise.all([inline.destroy(), background.destroy()]))
  let skips = 0
  background.on('execution:skipped', () => skips++)
  await background.start()
  // With noOverlap, a tick that waited would block the second skip, and be abandoned after 5 s.
  await eventually('two skipped ticks', () => skips >= 2)
  await background.stop()
  const healedAt = Date.now()
  store.heal()
  await eventually('the late run', () => ticks.length > 0)
  assert.ok(ticks[0] < healedAt)
  await sleep(1_100)
  assert.equal(await leases.inspect('cron:background'), null)
})

// These come before the next test, because shutdown() would wait for the dead tasks that it leaves in the module.
describe('node-cron: stopping', () => {
  const logger = { info() {}, warn() {}, error() {}, debug() {} }

  /** Creates a task that runs every second. The random delay is almost all of `maxRandomDelay`. */
  function setUp(t, kind: string, maxRandomDelay = 0, body = 'await new Promise((end) => setTimeout(end, 300))') {
    const cron = createRequire(join(app, 'package.json'))('node-cron')
    const store = memoryStore()
    const [leases, observer] = [1, 2].map(() => createLeases(store, { onWarning() {} }))
    const file = join(app, `stopping-${randomUUID()}.cjs`)
    t.mock.method(Math, 'random', () => 0.99)
    writeFileSync(file, `exports.task = async () => { ${body} }; if (${kind !== 'inline'}) Math.random = () => 0.99`)
    const work = kind === 'inline' ? createRequire(file)(file).task : file
    const options = { name: 'job', distributed: true, maxRandomDelay, logger, startTimeout: 60_000 }
    const task = cron.createTask('* * * * * *', work, { ...options, runCoordinator: runCoordinator(leases, cron) })
    t.after(() => Promise.all([task.destroy(), leases.close(), observer.close()]))
    const next = (event: string) => new Promise((resolve) => task.once(event, resolve))
    const firstRun = async () => (await observer.history('cron:job')).runs.at(-1)
    const isFree = async () => !(await observer.inspect('cron:job'))
    return { cron, task, leases, next, firstRun, isFree }
  }

  for (const kind of ['inline', 'background']) {
    for (const [outcome, body] of [
      ['succeeded', undefined],
      ['failed', 'await new Promise((end) => setTimeout(end, 300)); throw new Error()'],
    ])
      test(`${kind}: a run that shutdown() awaits has ${outcome}, although close() follows`, async (t) => {
        const { cron, task, leases, next, firstRun, isFree } = setUp(t, kind, 0, body)
        await Promise.all([next('execution:started'), task.start()])
        await setImmediate()
        await cron.shutdown(60_000)
        await leases.close()
        assert.deepEqual([(await firstRun()).outcome, await isFree()], [outcome, true])
      })

    test(`${kind}: a stop during the random delay fails the run and frees the key`, async (t) => {
      const { task, next, firstRun, isFree } = setUp(t, kind, 600_000)
      await Promise.all([next('execution:started'), task.start()])
      await task.stop()
      await until('the key is free', isFree)
      assert.equal((await firstRun()).outcome, 'failed')
      await Promise.all([next('execution:started'), task.start()])
    })

    test(`${kind}: shutdown() during the random delay fails the run, although close() follows`, async (t) => {
      const { cron, task, leases, next, firstRun, isFree } = setUp(t, kind, 600_000)
      await Promise.all([next('execution:started'), task.start()])
      await cron.shutdown(60_000)
      await leases.close()
      assert.deepEqual([(await firstRun()).outcome, await isFree()], ['failed', true])
    })
  }

  test('a run keeps its key if it continues after the stop', async (t) => {
    const { task, next, firstRun, isFree } = setUp(t, 'inline', 100)
    // This comes before the delay, which node-cron therefore does not cancel.
    task.once('execution:started', () => task.stop())
    await Promise.all([next('execution:finished'), task.start()])
    await until('the key is free', isFree)
    assert.equal((await firstRun()).outcome, 'succeeded')
  })
})

test('node-cron: a task that throws or whose process dies has failed, and its key is free', async (t) => {
  const cron = createRequire(join(app, 'package.json'))('node-cron')
  await using leases = createLeases(memoryStore(), { onWarning() {} })
  const logger = { info() {}, warn() {}, error() {}, debug() {} }
  const options = { distributed: true, runCoordinator: runCoordinator(leases, cron), logger, startTimeout: 60_000 }
  const file = (name: string, body: string) =>
    join(writeFiles(app, { [`${name}.cjs`]: `exports.task = async () => { ${body} }` }), `${name}.cjs`)
  const cases = [
    ['returns', () => {}, 'succeeded'],
    ['throws', () => assert.fail('broken'), 'failed'],
    ['file-returns', file('returns', ''), 'succeeded'],
    ['file-runs-once', file('once', ''), 'succeeded', { maxExecutions: 1 }],
    ['file-throws', file('throws', 'throw new Error("broken")'), 'failed'],
    ['file-crashes', file('crashes', 'process.exit(1)'), 'failed'],
    ['file-exits', file('exits', 'process.exit(0)'), 'failed'],
    ['file-is-killed', file('killed', 'process.kill(process.pid); await new Promise(() => {})'), 'failed'],
  ]
  for (const [name, work, expected, more] of cases) {
    const task = cron.schedule('* * * * * *', work, { ...options, name, ...more })
    // destroy() of a background task times out if node-cron ends the process before that has replied.
    t.after(() => (task.forkProcess ? task.forkProcess.kill() : task.destroy()))
    const ended = async () => (await leases.history(`cron:${name}`))?.runs.findLast((run) => run.outcome !== 'running')
    await until(`${name} has ended`, async () => Boolean(await ended()) && !(await leases.inspect(`cron:${name}`)))
    assert.equal((await ended()).outcome, expected, name)
  }
})

test('node-cron: a task takes further keys during a drain', async (t) => {
  const cron = createRequire(join(app, 'package.json'))('node-cron')
  const leases = createLeases(memoryStore(), { ttlMs: 600_000 })
  const [started, draining, inner] = [deferred(), deferred(), deferred()]
  const work = async () => {
    started.resolve()
    await draining.promise
    await leases.run('customer', () => {}).then(inner.resolve, inner.reject)
  }
  const options = { name: 'drained', distributed: true, runCoordinator: runCoordinator(leases, cron) }
  const task = cron.schedule('* * * * * *', work, options)
  t.after(() => task.destroy())
  await started.promise
  task.stop()
  const closed = leases.close({ drainMs: 600_000 })
  const outside = leases.run('order', () => {}).finally(draining.resolve)
  await Promise.all([assert.rejects(outside, { code: 'ERR_LEASE_CLOSED' }), inner.promise, closed])
})

test('BullMQ: the key stays held in the queue, and a second delivery is refused', async (t) => {
  const { enqueueExport, exportWorker } = await example('bullmq')
  const { Queue } = createRequire(join(app, 'package.json'))('bullmq')
  const connection = { host: '127.0.0.1', port: redis.port }
  const queue = new Queue('exports', { connection })
  const [producer, consumer] = await replicas()
  t.after(() => Promise.all([queue.close(), consumer.close()]))
  assert.equal(await enqueueExport(producer, queue, '42'), true)
  await producer.close()
  assert.equal(await enqueueExport(consumer, queue, '42'), false)
  const queued = await consumer.inspect('export:42')
  await queue.add('export', (await queue.getWaiting())[0].data)

  const fences: bigint[] = []
  const worker = await exportWorker(consumer, connection, async (_: string, { fence }: Lease) => fences.push(fence))
  t.after(() => worker.close())
  const [[, error]] = await Promise.all([once(worker, 'failed'), once(worker, 'completed')])
  assert.equal(error.name, 'UnrecoverableError')
  assert.deepEqual(fences, [queued?.fence])
  assert.equal(await consumer.inspect('export:42'), null)
})

test('BullMQ: a job outlasts an outage of the store, and a failure frees the key', async (t) => {
  const { enqueueExport, exportWorker } = await example('bullmq')
  const { Queue } = createRequire(join(app, 'package.json'))('bullmq')
  const connection = { host: '127.0.0.1', port: redis.port, db: 1 }
  const queue = new Queue('exports', { connection })
  const store = faultyStore(memoryStore({ detachable: true }))
  await using leases = createLeases(store)
  let exports = 0
  const worker = await exportWorker(leases, connection, async () => {
    throw new Error(`export ${++exports} failed`)
  })
  t.after(() => Promise.all([worker.close(), queue.close()]))

  const fullQueue = { add: () => Promise.reject(new Error('the queue is full')) }
  await assert.rejects(enqueueExport(leases, fullQueue, '42'), /the queue is full/)
  assert.equal(await leases.inspect('export:42'), null)

  await queue.pause()
  assert.equal(await enqueueExport(leases, queue, '42'), true)
  store.fail('none')
  await Promise.all([once(worker, 'failed'), queue.resume()])
  store.heal()
  await until('the job fails for good', async () => (await queue.getFailedCount()) === 1)
  assert.match((await queue.getFailed())[0].failedReason, /export 1 failed/)
  assert.equal(await leases.inspect('export:42'), null)
})

test('BullMQ: an export may release its lease early, but fails if it has lost it', async (t) => {
  const { enqueueExport, exportWorker } = await example('bullmq')
  const { Queue } = createRequire(join(app, 'package.json'))('bullmq')
  const connection = { host: '127.0.0.1', port: redis.port, db: 2 }
  const queue = new Queue('exports', { connection })
  await using leases = createLeases(memoryStore({ detachable: true }))
  const worker = await exportWorker(leases, connection, async (account: string, lease: Lease) => {
    if (account === 'early') return lease.release()
    await leases.revoke(lease.key)
    await once(lease.signal, 'abort')
  })
  t.after(() => Promise.all([worker.close(), queue.close()]))
  for (const account of ['early', 'lost']) await enqueueExport(leases, queue, account)
  await until('both jobs end', async () => (await queue.getJobCountByTypes('completed', 'failed')) === 2)
  const failed = await queue.getFailed()
  assert.deepEqual(
    failed.map(({ data }: { data: { account: string } }) => data.account),
    ['lost'],
  )
  assert.match(failed[0].failedReason, /^LeaseLostError/)
})

test('Fastify: one checkout per user, and 503 without the store', async () => {
  const { buildApp } = await example('fastify')
  const { leases, disconnect } = testLeases()
  const [started, finish] = [deferred(), deferred()]
  const server = buildApp(leases, async (user: string) => {
    started.resolve()
    if (user === 'ann') await finish.promise
    return { user }
  })
  const post = async (user: string) => (await server.inject({ method: 'POST', url: `/checkout/${user}` })).statusCode
  const first = post('ann')
  await started.promise
  assert.deepEqual([await post('ann'), await post('bob'), await post('a%20b')], [409, 200, 400])
  finish.resolve()
  assert.deepEqual([await first, await post('ann')], [200, 200])
  disconnect()
  assert.equal(await post('ann'), 503)
  await server.close()
})

test('each example refuses to start without its store', async () => {
  const store = faultyStore(memoryStore())
  store.fail('none')
  await using leases = createLeases(store)
  const starts = {
    'node-cron': ({ scheduleReport }) => scheduleReport(leases, '* * * * * *', assert.fail),
    bullmq: ({ exportWorker }) => exportWorker(leases, { host: '127.0.0.1', port: redis.port }, assert.fail),
    fastify: ({ buildApp }) => buildApp(leases, assert.fail).ready(),
    knex: ({ migrate }) => migrate(leases, undefined),
  }
  for (const [name, start] of Object.entries(starts))
    await assert.rejects(async () => start(await example(name)), /could not be checked/, name)
})

test('Knex: replicas that start together apply each migration once', async (t) => {
  const { migrate } = await example('knex')
  const migration = (table: string) =>
    `exports.up = (db) => db.schema.createTable('${table}', (table) => table.increments()); exports.down = () => {}`
  const directory = writeFiles(join(app, 'migrations'), { '1.cjs': migration('a'), '2.cjs': migration('b') })
  const connection = { filename: join(app, 'app.db') }
  // Knex would look for its driver beside itself.
  class Client extends BetterSqliteClient {
    _driver() {
      return Database
    }
  }
  const applied = (await replicas()).map((leases) => {
    const db = knex({ client: Client, connection, useNullAsDefault: true, migrations: { directory } })
    t.after(() => Promise.all([db.destroy(), leases.close()]))
    return migrate(leases, db)
  })
  assert.deepEqual((await Promise.all(applied)).sort(), [[], ['1.cjs', '2.cjs']])
})
