/** Compares `@DistributedCron` with the real `@Cron`, using the packages that a project has installed. */
import assert from 'node:assert/strict'
import { createRequire } from 'node:module'
import { join } from 'node:path'
import { afterEach, beforeEach, test } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import { connect } from '../../../src/connect/index.js'
import { Calendar } from '../../../src/jobs/schedule/calendar.js'
import { deferred } from '../../../src/util/async.js'
import { eventually } from '../cli/fixture.js'
import { consumerTool } from '../host/packaging.js'
import { establishedPostgres } from '../servers/postgres.js'
import { redisServer } from '../servers/redis.js'
import { until } from '../waiting/until.js'

const EVERY_SECOND = '* * * * * *'
const PACKAGES = '@nestjs/common @nestjs/core @nestjs/schedule holdfast holdfast/memory holdfast/nestjs'.split(' ')

/** Applies decorators as TypeScript does. */
function decorate(type, member, ...decorators) {
  const descriptor = Object.getOwnPropertyDescriptor(type.prototype, member)
  Object.defineProperty(type.prototype, member, Reflect.decorate(decorators, type.prototype, member, descriptor))
  return type
}

function provider(method, ...decorators) {
  class Tasks {}
  Tasks.prototype.run = method
  return decorate(Tasks, 'run', ...decorators)
}

export function nestjsCases(project: string): void {
  const nest = {}
  const apps = []
  const logs = []
  const record = (level) => (message) => void logs.push({ level, message })
  const logger = { log: record('log'), warn: record('warn'), error: record('error') }
  const logged = (level, pattern) => logs.filter((each) => each.level === level && pattern.test(each.message))
  const holdfast = (options = {}) => nest.HoldfastModule.forRoot({ store: nest.memoryStore(), ...options })
  const job = (options = {}, cron = EVERY_SECOND) => nest.DistributedCron(cron, { name: 'job', ...options })
  const idle = (...decorators) => provider(() => {}, ...decorators)
  const moduleOf = (metadata) => Reflect.decorate([nest.Module(metadata)], class {})

  async function start(providers, imports = [holdfast(), nest.ScheduleModule.forRoot()], controllers = []) {
    const root = moduleOf({ providers, imports, controllers })
    apps.push(await nest.NestFactory.create(root, { logger, abortOnError: false }))
    return apps.at(-1).init()
  }

  beforeEach(() => {
    Object.assign(nest, ...PACKAGES.map(createRequire(join(project, 'package.json'))))
    logs.length = 0
    process.env.TZ = 'America/New_York'
  })
  afterEach(() => Promise.all(apps.splice(0).map((app) => app.close())))

  test('the same methods run as with @Cron, with the same arguments, and each error is logged', async () => {
    const [theirs, ours] = [nest.Cron, nest.DistributedCron].map((Cron) => {
      const ran = new Set()
      const error = new Error('no mail server')
      const cron = (name, options = {}) => Cron(EVERY_SECOND, { name, ...options })
      const task = (name, options = {}) => provider((days = 30) => ran.add(`${name} ${days}`), cron(name, options))
      const wrap = (_target, _member, { value: inner, ...descriptor }) => {
        const value = () => inner('wrapped')
        for (const key of Reflect.getMetadataKeys(inner))
          Reflect.defineMetadata(key, Reflect.getMetadata(key, inner), value)
        return { ...descriptor, value }
      }
      const providers = [
        task('plain', { waitForCompletion: true }),
        task('disabled', { disabled: true }),
        class extends task('inherited') {
          get trap() {
            throw new Error('a getter was called')
          }
        },
        class extends task('overridden') {
          run() {
            ran.add('override')
          }
        },
        provider(task('mixin').prototype.run),
        provider((how) => ran.add(`above ${how}`), wrap, cron('above')),
        provider((how) => ran.add(`below ${how}`), cron('below'), wrap),
        { provide: Symbol(), useFactory: () => new (task('factory'))() },
        { provide: Symbol(), useClass: task('request', { disabled: true }), scope: nest.Scope.REQUEST },
        provider(() => Promise.reject(error), cron('failing')),
      ]
      return { ran, error, providers, controller: Reflect.decorate([nest.Controller()], task('controller')) }
    })
    const alias = { provide: 'alias', useExisting: ours.providers[0] }
    await start([...theirs.providers, ...ours.providers, alias], undefined, [theirs.controller, ours.controller])
    for (const { error, ran } of [theirs, ours]) {
      await eventually('two errors', () => logs.filter(({ message }) => message === error).length >= 2)
      await eventually('every job', () => ran.size >= 7)
    }
    assert.deepEqual(ours.ran, theirs.ran)
    assert.equal(logged('warn', /enableShutdownHooks/).length, 1)
  })

  test("a job plans the same times as with @Cron, by default in the host's zone", async () => {
    const cases = [
      ...Object.values(nest.CronExpression).map((cron) => ({ cron })),
      { cron: '0 2 1 * 1', timeZone: 'Asia/Tokyo' },
    ].map((each, index) => ({ ...each, name: `job-${index}` }))
    const app = await start(
      cases.flatMap(({ cron, ...options }) => [idle(nest.Cron(cron, options)), idle(job(options, cron))]),
    )
    const from = new Date('2030-01-09T12:34:56Z')
    for (const { cron, name, timeZone } of cases) {
      for (let tries = 0; tries < 500 && !(await app.get(nest.Leases).history(name)); tries++) await sleep(20)
      const { schedule } = await app.get(nest.Leases).history(name)
      const expected = app.get(nest.SchedulerRegistry).getCronJob(name).cronTime.getNextDateFrom(from, timeZone)
      assert.equal(new Calendar(schedule.cron, schedule.timeZone, +from).next(+from), +expected, cron)
    }
    assert.equal(logged('log', /When the clocks change/).length, cases.length - 1)
  })

  test('where @Cron overlaps, a job waits, and reports the missed and the late run', async () => {
    const finish = deferred()
    const starts = { theirs: 0, ours: 0 }
    const work = (side) => () => ++starts[side] && finish.promise
    const cron = '*/2 * * * * *'
    await start([provider(work('theirs'), nest.Cron(cron)), provider(work('ours'), job({}, cron))])
    await eventually('the first run', () => starts.ours > 0)
    await sleep(4_000)
    await eventually(
      'an overlap, and the middle of a period',
      () => starts.theirs > 1 && (Date.now() + 950) % 2000 < 200,
    )
    const { ours } = starts
    finish.resolve()
    assert.equal(ours, 1)
    await eventually('both reports', () => logged('log', /s late/).length && logged('warn', /SCHEDULE_MISSED/).length)
  })

  test('a method that returns an Observable or is a generator fails, and the log names the cause', async () => {
    const { defer } = createRequire(consumerTool('rxjs/package.json'))('rxjs')
    const ran = []
    const app = await start([
      provider(() => defer(async () => ran.push('observable')), job({ name: 'observable' })),
      provider(
        async function* () {
          yield ran.push('generator')
        },
        job({ name: 'generator' }),
      ),
    ])
    const leases = app.get(nest.Leases)
    const hasEnded = (key, outcome) => async () =>
      (await leases.history(key))?.runs.some((run) => run.outcome === outcome)
    await until('the generator has failed', hasEnded('generator', 'failed'))
    await until('the other job has failed', hasEnded('observable', 'failed'))
    for (const cause of [/"observable".*lastValueFrom/, /"generator".*for await/])
      await eventually(`the log has ${cause}`, () => logged('error', cause).length > 0)
    assert.deepEqual(ran, [])
  })

  test('a nightly job on a store that refuses the login logs that no job can run', async (t) => {
    const redis = await redisServer({ password: 'right' })
    t.after(() => redis.end())
    const url = `redis://:wrong@127.0.0.1:${redis.port}`
    await start([idle(job({}, '0 3 1 1 *'))], [nest.HoldfastModule.forRoot({ url, ttlMs: 1_000 })])
    await eventually('the warning has come', () => logged('warn', /No scheduled job can run.*password/i).length > 0)
  })

  test('what cannot work as with @Cron is refused', async () => {
    for (const [options, message] of [
      [{ name: undefined }, /Tasks\.run\(\): pass a name/],
      [{ utcOffset: 120 }, /Set timeZone/],
      [{ unrefTimeout: true }, /app\.close/],
      [{ threshold: 250 }, /catchUpMs/],
      [{ initialDelay: 1 }, /onApplicationBootstrap/],
      [{ waitForCompletion: false }, /never overlap/],
    ])
      assert.throws(() => idle(job(options)), message)
    assert.throws(() => idle(job({}, new Date())), /for one date/)
    assert.throws(() => idle(nest.DistributedCron(undefined, { name: 'job' })), /is undefined.*\.env.*schedule\(\)/)
    assert.throws(() => idle(job(), job({ name: 'other' })), /has a schedule already/)
    assert.throws(() => job()(class {}, 'run', { value() {} }), /instance method/)

    let runs = 0
    const valid = provider(() => runs++, job({ name: 'valid' }))
    const Base = idle(job())
    const tenant = { provide: 'tenant', useFactory: () => ({}), scope: nest.Scope.REQUEST }
    const Billing = idle(job())
    nest.Inject('tenant')(Billing, undefined, 0)
    for (const [providers, message] of [
      [[class A extends Base {}, class B extends Base {}], /A\.run\(\) and B\.run\(\) are both the job "job"/],
      [[idle(nest.Cron(EVERY_SECOND), job())], /has @Cron too/],
      [[{ provide: 'a', useClass: Base, scope: nest.Scope.TRANSIENT }], /transient/],
      [[{ provide: 'a', useClass: Base, scope: nest.Scope.REQUEST }], /never run.*request-scoped/],
      [[tenant, Billing], /Tasks\.run\(\) would never run.*request-scoped.*disabled: true/],
      [[idle(job({}, '@weekdays'))], /cannot schedule Tasks\.run\(\).*invalid/],
      ...['0 0 1 * 0-6', '0 0 1 * 1-7', '0 0 1-31 * MON'].map((cron) => [[idle(job({}, cron))], /would run daily/]),
    ])
      await assert.rejects(start([valid, ...providers]), message)
    await assert.rejects(start([valid], [holdfast(), nest.ScheduleModule.forRoot({ cronJobs: false })]), /cronJobs/)
    await assert.rejects(start([valid], [holdfast(), holdfast({ drainMs: 1 })]), /one module only/)
    await assert.rejects(start([valid], [holdfast({ namespace: '"shop"' })]), /allowUnusualNames/)
    await assert.rejects(start([valid], [holdfast({ drainMs: '5s' })]), /drainMs/)
    await assert.rejects(start([valid], [holdfast({ store: undefined })]), /check that the variable is set/)
    await start([valid], [holdfast({ cronJobs: false })])
    await sleep(1_200)
    assert.equal(runs, 0)
  })

  test('forRootAsync() takes a factory or a class, and any module can inject Leases', async () => {
    class Config {
      createHoldfastOptions = async () => ({ store: nest.memoryStore(), label: 'configured' })
    }
    const imports = [moduleOf({ providers: [Config], exports: [Config] })]
    const useFactory = (leases) => leases.run('key', () => leases.inspect('key'))
    const feature = moduleOf({ providers: [{ provide: 'holder', inject: [nest.Leases], useFactory }] })
    for (const options of [
      { imports, inject: [Config], useFactory: (config) => config.createHoldfastOptions() },
      { imports, useExisting: Config },
      { useClass: Config },
    ]) {
      const app = await start([], [feature, nest.HoldfastModule.forRootAsync(options)])
      assert.equal(app.get('holder').label, 'configured')
    }
    assert.throws(() => nest.HoldfastModule.forRootAsync({}), /one of useFactory/)
  })

  test('a job starts after every provider and ends before any, and a request in flight gets its lease', async () => {
    const events = []
    const [closing, requested, destroyed] = [deferred(), deferred(), deferred()]
    const resource = (delayMs = 0) =>
      class {
        onApplicationBootstrap = () => sleep(delayMs).then(() => events.push('opened'))
        onModuleDestroy = () => events.push('destroyed')
        beforeApplicationShutdown = () => destroyed.resolve()
        onApplicationShutdown = () => leases.tryAcquire('key').catch(({ code }) => events.push(code))
      }
    const work = async () => {
      events.push('started')
      await closing.promise.then(() => sleep(100))
      await leases.run('nested', () => events.push('finished'))
    }
    const handle = async () => {
      requested.resolve()
      await destroyed.promise.then(() => sleep(100))
      return leases.run('request', () => 'served')
    }
    const deep = moduleOf({ imports: [moduleOf({ imports: [moduleOf({ providers: [resource()] })] })] })
    const global = { module: class Database {}, global: true, providers: [resource()] }
    const route = provider(handle, nest.Get(), nest.Header('Connection', 'close'))
    const controllers = [Reflect.decorate([nest.Controller()], route)]
    const app = await start([resource(1_200), provider(work, job())], [global, deep, holdfast()], controllers)
    const leases = app.get(nest.Leases)
    await app.listen(0, '127.0.0.1')
    const response = fetch(await app.getUrl())
    await Promise.all([requested.promise, eventually('the run', () => events.includes('started'))])
    closing.resolve()
    await apps.pop().close()
    assert.equal(await (await response).text(), 'served')
    assert.match(events.join(' '), /^(?:opened ){3}started finished(?: destroyed){3}(?: ERR_LEASE_CLOSED){3}$/)
  })

  test('a test can override Leases, and the module leaves the replacement open', { timeout: 20_000 }, async () => {
    const overridden = (useValue) => {
      const definition = holdfast()
      return [{ ...definition, providers: [...definition.providers, { provide: nest.Leases, useValue }] }]
    }
    await start([], overridden({ run() {} }))
    await apps.pop().close()

    const { testLeases } = createRequire(join(project, 'package.json'))('holdfast/testing')
    await using controls = testLeases({ now: new Date('2020-01-01'), onWarning() {} })
    let runs = 0
    await start([provider(() => runs++, job())], overridden(controls.leases))
    await controls.advance(3_000)
    assert.equal(runs, 3)
    assert.deepEqual(logged('log', /s late/), [])
    const lease = await controls.leases.acquire('key')
    controls.disconnect()
    await controls.advance(3_000)
    await apps.pop().close()
    controls.reconnect()
    await controls.advance(3_000)
    assert.equal(runs, 3)
    assert.equal(lease.signal.aborted, false)
  })

  test('a job that throws aborts its signal, with the error as the cause', async () => {
    const error = new Error('declined')
    const given = deferred()
    class Tasks {
      run({ lease: { signal } }) {
        given.resolve(signal)
        throw error
      }
    }
    nest.CurrentRun()(Tasks.prototype, 'run', 0)
    await start([decorate(Tasks, 'run', job())], [holdfast()])
    const signal = await given.promise
    await until('the signal has aborted', async () => signal.aborted)
    assert.throws(() => signal.throwIfAborted(), { reason: 'work-failed', cause: error })
  })

  test('after drainMs, a job is aborted before the providers are destroyed', async () => {
    const events = []
    class Tasks {
      events = events
      onModuleDestroy = () => events.push('destroyed')
      async run(unused, { lease, attempt }) {
        this.events.push(unused, attempt)
        await sleep(60_000, undefined, { signal: lease.signal }).catch(() => events.push('aborted'))
      }
    }
    nest.CurrentRun()(Tasks.prototype, 'run', 1)
    await start([decorate(Tasks, 'run', job())], [holdfast({ drainMs: 50 })])
    await eventually('the run', () => events.length > 0)
    await apps.pop().close()
    assert.deepEqual(events, [undefined, 1, 'aborted', 'destroyed'])
    assert.equal(logged('warn', /Tasks\.run\(\) did not finish within drainMs/).length, 1)
  })

  for (const locks of ['table', 'session']) {
    test(`with a job that ignores its signal, the hooks run while its key is held (${locks})`, async (t) => {
      const postgres = await establishedPostgres()
      const url = `${postgres.url()}?locks=${locks}`
      const [rival, finish] = [await connect(url), deferred()]
      t.after(() => rival.close().finally(() => postgres.end()))
      const seen = []
      let signal: AbortSignal
      const look = (hook) => async () => {
        const lease = await rival.tryAcquire('job')
        seen.push([hook, signal.aborted, lease ? 'free' : 'held'])
      }
      class Tasks {
        onModuleDestroy = look('destroy')
        onApplicationShutdown = look('shutdown')
        async run({ lease }) {
          signal = lease.signal
          await finish.promise
        }
      }
      nest.CurrentRun()(Tasks.prototype, 'run', 0)
      await start(
        [decorate(Tasks, 'run', job({ ttlMs: 30_000 }))],
        [nest.HoldfastModule.forRoot({ url, drainMs: 200 })],
      )
      await eventually('the run', () => signal)
      await apps.pop().close()
      await look('closed')()
      assert.deepEqual(
        seen,
        ['destroy', 'shutdown', 'closed'].map((hook) => [hook, true, 'held']),
      )
      assert.equal(logged('warn', /no longer waits for the leases/).length, 1)
      // The store is still open, so the key is released well before it would expire.
      finish.resolve()
      await rival.run('job', { waitMs: 8_000 }, () => {})
      assert.deepEqual(
        logged('error', /./).map(({ message }) => message.code),
        ['ERR_LEASE_LOST'],
      )
    })
  }

  test('a lease that nobody releases does not delay the last hook until it expires', async () => {
    const store = nest.memoryStore()
    await using rival = nest.createLeases(store)
    const app = await start([], [holdfast({ store, drainMs: 50 })])
    const lease = await app.get(nest.Leases).acquire('cooldown', { ttlMs: 30_000 })
    await apps.pop().close()
    assert.equal(lease.signal.aborted, true)
    assert.equal(await rival.tryAcquire('cooldown'), null)
    await lease.release()
  })
}
