/** Runs code from the manual and from `examples/` under the failure that it handles, in virtual time. */
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { Agent, createServer, request } from 'node:http'
import type { AddressInfo } from 'node:net'
import { describe, type TestContext, test } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import Fastify, { type FastifyInstance } from 'fastify'
import { nodeDashboard } from '../../../src/dashboard/index.js'
import { AcquireTimeoutError, type Lease, LeaseError, LeaseLostError, StaleFenceError } from '../../../src/index.js'
import { deferred } from '../../../src/util/async.js'
import { testLeases } from '../../../src/verification/testing/index.js'
import { settling } from '../../support/core/fixture.js'
import { docComment, edited, example, exampleFile, runExample } from '../../support/repository/manual.js'
import { until } from '../../support/waiting/until.js'

const ERRORS = { AcquireTimeoutError, LeaseError, LeaseLostError, StaleFenceError }
const quiet = { log() {}, warn() {}, error() {} }

function setUp(t: TestContext) {
  const here = testLeases({ onWarning() {} })
  t.after(() => here.close())
  return here
}

/** Work that lasts until its signal aborts, and then throws an `AbortError`, as the APIs of Node.js do. */
const untilAborted = (signal?: AbortSignal) => sleep(3_600_000, undefined, { signal, ref: false })

describe('recognising a lost lease', () => {
  const code = example('guides/ttl-and-shutdown', 'Handling lease loss', 'ts')

  /** Runs the example until it is inside `send()`. Returns a function that ends the call and counts the warnings. */
  async function startSending({ leases, advance, runUntil }) {
    const [reply, warn] = [deferred(), test.mock.fn()]
    const done = runExample(code, { ...ERRORS, leases, invoices: [1], send: () => reply.promise, console: { warn } })
    await advance(1_000)
    return (error?: Error) => {
      if (error) reply.reject(error)
      else reply.resolve()
      return runUntil(done).then(() => warn.mock.callCount())
    }
  }

  for (const [name, error] of [
    ['no error', undefined],
    ['an AbortError', new DOMException('aborted', 'AbortError')],
    ["a driver's error", new Error('Connection terminated unexpectedly')],
  ] as const)
    test(`when the work ends with ${name}`, async (t) => {
      const here = setUp(t)
      const finish = await startSending(here)
      here.disconnect()
      await here.advance(11_000)
      assert.equal(await finish(error), 1)
    })

  test('when a guard notices it before the holder does', async (t) => {
    const finish = await startSending(setUp(t))
    assert.equal(await finish(new StaleFenceError({ resource: 'invoices', presented: 1n, current: 2n })), 1)
  })

  test('when only the release notices it', async (t) => {
    const here = setUp(t)
    const finish = await startSending(here)
    await here.other.revoke('invoices', { force: true })
    assert.equal(await finish(), 1)
  })

  test('but not in an error under a healthy lease', async (t) => {
    const finish = await startSending(setUp(t))
    await assert.rejects(finish(new Error('no such customer')), /no such customer/)
  })
})

test('an order that was shipped while the caller waited is not shipped again', async (t) => {
  const { leases, other, advance, runUntil } = setUp(t)
  const code = example('guides/one-key-per-entity', 'Locking one order', 'ts')
  const [row, carrier] = [{ id: 42, shipped: false }, deferred()]
  let parcels = 0
  async function ship(order) {
    if (order.shipped) return
    parcels++
    await carrier.promise
    row.shipped = true
  }
  // `order` is the copy that a caller has loaded before the lock.
  const scope = { id: 42, order: { ...row }, loadOrder: async () => ({ ...row }), ship }
  const requests = Promise.all([leases, other].map((replica) => runExample(code, { ...scope, leases: replica })))
  await advance(1_000)
  carrier.resolve()
  await runUntil(requests)
  assert.equal(parcels, 1)
})

test("a webhook's handler stops before another replica starts, if an outage outlasts its lease", async (t) => {
  const { leases, other, advance, disconnect, runUntil } = setUp(t)
  const code = example('guides/one-key-per-entity', 'Handling each webhook once', 'ts')
  const steps: string[] = []
  const deliver = (replica, handle) =>
    runExample(code, { leases: replica, event: { id: 'evt_1' }, handle, console: quiet }, 'status')
  const redeliver = () => runUntil(deliver(other, () => steps.push('second starts')))

  const first = settling(
    deliver(leases, (_, { signal }) => untilAborted(signal).finally(() => steps.push('first stops'))),
  )
  await advance(1_000)
  disconnect()
  assert.equal(await redeliver(), 409)
  await advance(11_500)
  assert.deepEqual([await redeliver(), await redeliver()], [200, 200])
  assert.deepEqual(steps, ['first stops', 'second starts'])
  assert.equal(first.state, 'rejected')
})

describe('an HTTP handler', () => {
  /** Each resolves to a function that posts a request, and resolves to its status. `work` receives the lease. */
  const HANDLERS = {
    async 'in the Fastify example'(leases, work) {
      const [app] = await fastifyExample(leases, work)
      return async () => (await app.inject({ method: 'POST', url: '/checkout/ann' })).statusCode
    },
    async 'in the production example'(leases, work) {
      const [code] = exampleFile('examples/production/orders.js').match(/^orders\.post\('\/:id\/confirm.*?^\}\)$/ms)
      let route: (request: object, response: object) => Promise<void>
      const orders = { post: (_, handler) => (route = handler) }
      await runExample(code, { ...ERRORS, orders, leases, ID: /./, confirm: work })
      return async () => {
        const status = test.mock.fn((_code: number) => ({ json() {} }))
        // As in the error handler of server.js.
        await route({ params: { id: '7' } }, { status }).catch((error) =>
          status(error instanceof LeaseError ? 503 : 500),
        )
        return status.mock.calls[0].arguments[0]
      }
    },
  }
  const decline = () => Promise.reject(new Error('the card was declined'))
  const CASES: [string, number, (lease: Lease, here: ReturnType<typeof setUp>) => Promise<unknown>][] = [
    ['fails', 500, decline],
    ['is aborted by a loss', 503, ({ key, signal }, { lose }) => Promise.all([untilAborted(signal), lose(key)])],
    ['succeeds after a loss', 503, ({ key }, { lose }) => lose(key)],
    ['releases the lease and succeeds', 200, (lease) => lease.release()],
    ['detaches the lease and succeeds', 200, (lease) => lease.detach()],
    ['releases the lease and fails', 500, (lease) => lease.release().then(decline)],
    ['detaches the lease and fails', 500, (lease) => lease.detach().then(decline)],
  ]
  for (const [name, build] of Object.entries(HANDLERS))
    for (const [event, status, work] of CASES)
      test(`${name} answers ${status} if its work ${event}`, async (t) => {
        const here = setUp(t)
        const post = await build(here.leases, (lease) => work(lease, here).then(() => ({})))
        assert.equal(await post(), status)
      })
})

/** An application has a then() method, so it is returned in an array. */
function fastifyExample(leases, work) {
  const scope = { ...ERRORS, Fastify, leases, checkout: (_, lease) => work(lease) }
  return runExample<[FastifyInstance]>(
    exampleFile('examples/frameworks/fastify.ts'),
    scope,
    '[buildApp(leases, checkout)]',
  )
}

test('the Fastify example finishes a request at shutdown, and does not wait for its idle connection', async (t) => {
  const { leases } = setUp(t)
  const [started, finish] = [deferred(), deferred()]
  const [app] = await fastifyExample(leases, async () => {
    started.resolve()
    await finish.promise
    return {}
  })
  const origin = await app.listen({ host: '127.0.0.1', port: 0 })
  const agent = new Agent({ keepAlive: true })
  t.after(() => agent.destroy())
  const responded = once(request(`${origin}/checkout/ann`, { method: 'POST', agent }).end(), 'response')
  await started.promise
  const closed = app.close()
  await until('the server stops listening', async () => !app.server.listening)
  finish.resolve()
  const [response] = await responded
  assert.deepEqual([response.resume().statusCode, response.headers.connection], [200, 'close'])
  await closed
  await assert.rejects(leases.tryAcquire('late'), { code: 'ERR_LEASE_CLOSED' })
})

test("the dashboard's server survives a login that fails", async (t) => {
  const { leases } = setUp(t)
  async function findUser({ url }) {
    if (url === '/?down') throw new Error('the session store is down')
    return url === '/' && { name: 'Ada', role: 'support' }
  }
  const server = createServer()
  t.after(() => server.close().closeAllConnections())
  const code = edited(example('guides/dashboard', 'Buttons', 'js'), /8080/, '0')
  const scope = { connect: () => leases, nodeDashboard, findUser, console: quiet }
  await runExample(code, { ...scope, createServer: (handler) => server.on('request', handler) })
  await until('the server listens', async () => server.listening)
  const get = async (path) => (await fetch(`http://127.0.0.1:${(server.address() as AddressInfo).port}${path}`)).status
  assert.deepEqual([await get('/?down'), await get('/?stranger'), await get('/')], [500, 401, 200])
})

describe('a handover', () => {
  const code = example('guides/semaphores', 'Passing a lease to another process', 'ts')

  /** Makes the store unreachable from the grant on. */
  const cutOffAfterGrant = ({ leases, disconnect }) =>
    leases.observe((event) => event.type === 'acquired' && disconnect())

  for (const [name, source, key] of [
    ['the guide', code, 'export:7'],
    ['the comment of adopt()', docComment('src/leases.ts', '.adopt('), 'export'],
  ])
    test(`in ${name} does not keep the key if detach() fails`, async (t) => {
      const here = setUp(t)
      cutOffAfterGrant(here)
      const scope = { leases: here.leases, connect: () => here.leases, enqueue: assert.fail, console: quiet }
      await assert.rejects(here.runUntil(runExample(source, scope)), { name: 'StoreUnavailableError' })
      here.reconnect()
      await here.advance(40_000)
      assert.equal(await here.other.inspect(key), null)
    })

  test('frees the key at once if the job cannot be queued', async (t) => {
    const { leases, other, runUntil } = setUp(t)
    const enqueue = () => Promise.reject(new Error('the queue is full'))
    await assert.rejects(runUntil(runExample(code, { leases, enqueue, console: quiet })), /the queue is full/)
    assert.equal(await other.inspect('export:7'), null)
  })

  test('keeps the key while the job waits in the queue', async (t) => {
    const { leases, other, advance, runUntil } = setUp(t)
    const [queue, log] = [deferred(), t.mock.fn()]
    const done = runExample(code, { leases, enqueue: () => queue.promise, console: { log } })
    await advance(20_000)
    assert.equal(await runUntil(other.tryAcquire('export:7')), null)
    queue.resolve()
    await runUntil(done)
    assert.deepEqual(log.mock.calls[0].arguments, [true])
    assert.equal(await other.inspect('export:7'), null)
  })
})

describe('idempotency keys', () => {
  const code = () => example('guides/fencing', 'Resources that cannot check tokens', 'ts')

  /** The service charges once for each key, and its first two replies are lost. */
  async function countCharges(t: TestContext, source: string) {
    const { leases, other, runUntil } = setUp(t)
    const keys: string[] = []
    async function charge(_, options) {
      if (keys.push(options.idempotencyKey) < 3) throw new Error('no reply')
    }
    const attempt = (replica) => runUntil(runExample(source, { leases: replica, id: 2031, charge }))
    await assert.rejects(attempt(leases), /no reply/)
    await assert.rejects(attempt(leases), /no reply/)
    await attempt(other)
    return new Set(keys).size
  }

  test('a payment that is retried under new leases is charged once', async (t) => {
    assert.equal(await countCharges(t, code()), 1)
  })

  test('control: with a key that is derived from the lease, each attempt is charged', async (t) => {
    const withLease = edited(code(), /\(\{ signal \}\)/, '(lease)')
    assert.equal(await countCharges(t, edited(withLease, /`invoice.*signal/, 'String(lease.fence)')), 3)
  })
})

test('a writer that is cut off stops before a reader enters', async (t) => {
  const { leases, other, advance, disconnect, runUntil } = setUp(t)
  const steps: string[] = []
  const rebuild = (_, signal) => untilAborted(signal).finally(() => steps.push('writer stops'))
  settling(runExample(example('guides/semaphores', 'Readers and writers', 'ts'), { leases, load() {}, rebuild }))
  await advance(1_000)
  disconnect()
  await runUntil(other.readWrite('catalog').read.run(() => steps.push('reader enters')))
  assert.deepEqual(steps, ['writer stops', 'reader enters'])
})

test('work under a lease that was acquired by hand fails if the lease is revoked', async (t) => {
  const { leases, advance, lose, runUntil } = setUp(t)
  const work = deferred()
  const code = edited(example('guides/locks', 'Acquiring and releasing by hand', 'ts'), /console\.log.*/, 'await work')
  const done = runExample(code, { leases, work: work.promise })
  await advance(1_000)
  await lose('report')
  work.resolve()
  await assert.rejects(runUntil(done), LeaseLostError)
})

test('a leader that needs 13 s to stop has stopped before the preferred one starts', async (t) => {
  const { leases, other, advance } = setUp(t)
  const code = example('../examples/recipes', 'A preferred leader', 'js')
  const [steps, cleanUp] = [[], deferred()]
  const once = (signal: AbortSignal) => new Promise((resolve) => signal.addEventListener('abort', resolve))
  function start(replica, name: string, PREFERRED: string) {
    async function lead({ signal }) {
      steps.push(`${name} leads`)
      await once(signal)
      await cleanUp.promise
      steps.push(`${name} stops`)
    }
    settling(runExample(code, { leases: replica, lead, once, process: { env: { PREFERRED } } }))
  }
  start(leases, 'standby', 'no')
  await advance(1_000)
  start(other, 'preferred', 'yes')
  await advance(14_000)
  cleanUp.resolve()
  await advance(5_000)
  assert.deepEqual(steps, ['standby leads', 'standby stops', 'preferred leads'])
})

describe('a rate limit across replicas', () => {
  const code = edited(example('../examples/recipes', 'A rate limit across replicas', 'js'), /^await limited.*/m, '')
  const limiterOf = (leases) => runExample(code, { leases }, 'limited')

  test('starts ten calls a second on two replicas, although the calls fail at once', async (t) => {
    const { leases, other, advance } = setUp(t)
    const starts: number[] = []
    let now = 0
    for (const limited of [await limiterOf(leases), await limiterOf(other)])
      for (let call = 0; call < 50; call++)
        settling(
          limited(() => {
            starts.push(now)
            throw new Error('HTTP 500')
          }),
        )
    await advance(0)
    while (now < 11_000) {
      now += 10
      await advance(10)
    }
    assert.equal(starts.length, 100)
    assert.deepEqual(
      starts.filter((start, index) => start - starts[index - 10] < 1_000),
      [],
    )
  })

  test('counts the calls of a replica that has shut down', async (t) => {
    const { leases, other, advance, runUntil } = setUp(t)
    const [first, second, call] = [await limiterOf(leases), await limiterOf(other), t.mock.fn()]
    await Promise.all(Array.from({ length: 10 }, () => first(() => {})))
    await leases.close()
    const done = second(call)
    await advance(999)
    assert.equal(call.mock.callCount(), 0)
    await runUntil(done, 1_000)
  })
})
