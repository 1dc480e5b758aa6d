/** `heartbeat: 'thread'` on SQLite. `test/integration/all-stores/heartbeat-thread.test.ts` has the longer blocks. */
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { after, test } from 'node:test'
import { Registry } from 'prom-client'
import { connect } from '../../../src/connect/index.js'
import { parseStoreUrl } from '../../../src/connect/store-url.js'
import { threadStore } from '../../../src/connect/thread/connect.js'
import { createLeases, type LeaseEvent, StoreUnsafeError, systemEnvironment } from '../../../src/index.js'
import { prometheus } from '../../../src/integrations/metrics/index.js'
import { schedule } from '../../../src/jobs/schedule/index.js'
import { sqliteStore } from '../../../src/stores/sqlite.js'
import { CallContext } from '../../../src/util/cancellation.js'
import { MEMBERS } from '../../../src/util/store-members.js'
import { run } from '../../support/host/packaging.js'
import { block, blockUntil, crashWorkers, workers } from '../../support/thread/workers.js'
import { until } from '../../support/waiting/until.js'

delete process.env.HOLDFAST_TTL_WARNINGS

const directory = mkdtempSync(join(tmpdir(), 'holdfast-thread-'))
after(() => rmSync(directory, { recursive: true, force: true }))
// The core keeps the process running during a call, but some tests call the store directly.
const keepAlive = setInterval(() => {}, 60_000)
after(() => clearInterval(keepAlive))
let files = 0
const newPath = () => join(directory, `${++files}.db`)
const configOf = (path: string) => ({ members: [parseStoreUrl(`sqlite:${path}`)], quorum: {}, maxBlockedMs: 60_000 })

/** The TTL survives any stall, and the renewals are frequent. */
const TIMING = { ttlMs: 60_000, renewEveryMs: 50 }

async function open(options = {}) {
  const events: LeaseEvent[] = []
  const warnings: string[] = []
  const leases = await connect(`sqlite:${newPath()}`, {
    heartbeat: 'thread',
    ...TIMING,
    observe: (event) => events.push(event),
    onWarning: ({ code, message }) => warnings.push(`${code} ${message}`),
    ...options,
  })
  const count = (type: string) => events.filter((event) => event.type === type).length
  return { leases, events, warnings, count, [Symbol.asyncDispose]: () => leases.close() }
}

test('bad input is rejected, and leaves no thread', async () => {
  const url = `sqlite:${newPath()}`
  const thread = { heartbeat: 'thread' }
  const servers = [1, 2, 3].map((port) => `redis://127.0.0.1:${port}`)
  for (const [options, name, message, at = url] of [
    [{ ...thread, maxBlockedMs: Number.POSITIVE_INFINITY }, 'RangeError', /maxBlockedMs must be .* but got Infinity/],
    [{ ...thread, maxBlockedMs: 0 }, 'RangeError', /maxBlockedMs must be/],
    [{ ...thread, maxBlockedMs: '60s' }, 'TypeError', /maxBlockedMs must be/],
    [{ ...thread, maxBlockedMs: null }, 'TypeError', /maxBlockedMs must be/],
    [{ maxBlockedMs: 0 }, 'RangeError', /maxBlockedMs must be/],
    [{ heartbeat: 'event-loop', maxBlockedMs: 1_000 }, 'TypeError', /no effect with heartbeat: 'event-loop'/],
    [{ environment: systemEnvironment(), maxBlockedMs: 1_000 }, 'TypeError', /no effect with a custom environment/],
    [{ maxBlockedMs: 1_000 }, 'TypeError', /requires heartbeat: 'thread' on zookeeper/i, 'zookeeper://127.0.0.1:1'],
    [{ heartbeat: 'worker' }, 'TypeError', /must be 'event-loop' or 'thread', but got "worker"/],
    [{ heartbeat: false }, 'TypeError', /pass heartbeat: false to acquire/],
    [{ ...thread, environment: systemEnvironment() }, 'TypeError', /custom environment/],
    [{ ...thread, quorum: { environment: systemEnvironment() } }, 'TypeError', /custom environment/, servers],
    [{ ...thread, ttlMs: -1 }, 'RangeError', /ttlMs must be/],
    [{ ...thread, quorum: { memberTimeoutMs: -1 } }, 'RangeError', /memberTimeoutMs must be/, servers],
  ]) {
    await assert.rejects(connect(at, options), { name, message })
    assert.equal(workers.size, 0)
  }
  assert.throws(() => createLeases(sqliteStore({ path: newPath() }), thread), /unknown option "heartbeat"/)
})

test('without the option, none of the thread is loaded; with it, the process exits without close()', async () => {
  const hooks = `export function load(url, context, next) {
    if (url.includes('/src/connect/thread/') || url === 'node:worker_threads') throw new Error('loaded ' + url)
    return next(url, context)
  }`
  const program = `
    import { register } from 'node:module'
    const guard = () => register(${JSON.stringify(`data:text/javascript,${encodeURIComponent(hooks)}`)})
    if (process.argv[1] === 'event-loop') guard()
    const { connect } = await import(${JSON.stringify(new URL('../../../src/connect/index.js', import.meta.url))})
    const open = (heartbeat) => connect('sqlite:exits.db', { heartbeat, ttlMs: 60000 })
    console.log((await (await open(process.argv[1])).acquire(process.argv[1])).held)
    console.log(await open('thread').then(() => 'opened', (error) => error.message.split(' ')[0]))`
  const outputOf = async (heartbeat: string) =>
    (await run(process.execPath, ['--input-type=module', '-e', program, heartbeat], directory)).stdout
  assert.deepEqual([await outputOf('event-loop'), await outputOf('thread')], ['true\nloaded\n', 'true\nopened\n'])
})

test('the forwarding store has the members of the real one, and its errors', async () => {
  const path = newPath()
  writeFileSync(path, 'not a database'.repeat(100))
  const [real, forwarding] = [sqliteStore({ path }), await threadStore(configOf(path))]
  for (const [name, kind] of Object.entries(MEMBERS)) {
    if (kind === 'data') assert.deepEqual(forwarding[name], real[name], name)
    else if (kind === 'call' || kind === 'iterate') assert.equal(typeof forwarding[name], typeof real[name], name)
  }
  const key = { namespace: 'default', name: 'k' }
  const { message } = await real.inspect(key, new CallContext()).catch((error) => error)
  await assert.rejects(
    forwarding.inspect(key, new CallContext()),
    (error) => error instanceof StoreUnsafeError && error.message === message,
  )
  await assert.rejects(forwarding.inspect(key, { signal: AbortSignal.abort() }), { effect: 'none' })
  await Promise.all([real.close(), forwarding.close()])
  await assert.rejects(forwarding.inspect(key, new CallContext()), { effect: 'none', message: /closed/ })
  assert.equal(workers.size, 0)
})

test('renewals during a block are reported once each, before the release, and counted in the metrics', async () => {
  await using here = await open()
  const registry = new Registry()
  prometheus(here.leases, registry)
  await here.leases.run('k', (lease) => {
    blockUntil('three renewals', () => lease.held && here.count('renewed') >= 3)
    block(200)
  })
  assert.match(here.events.map(({ type }) => type).join(' '), /^attempt acquired (renewed ){3,}released$/)
  const metrics = await registry.metrics()
  assert.match(metrics, new RegExp(`^holdfast_heartbeat_latency_seconds_count\\S* ${here.count('renewed')}$`, 'm'))
  assert.match(metrics, /^holdfast_leases_held\S* 0$/m)
  assert.deepEqual(here.warnings, [])
})

test('a scheduled job and a write lease are renewed during a block, and the history is readable', async () => {
  await using here = await open({ renewEveryMs: 300 })
  const blockUntilRenewed = (lease) =>
    blockUntil(
      'a renewal',
      () => lease.held && here.events.some(({ type, key }) => type === 'renewed' && key === lease.key),
    )
  await here.leases.readWrite('catalog').write.run(blockUntilRenewed)
  const job = schedule(here.leases, 'job', { cron: '* * * * * *' }, blockUntilRenewed)
  await until('a run has succeeded', async () => (await here.leases.history('job'))?.state === 'ok')
  await job.stop()
  assert.equal((await here.leases.jobs().next()).value.key, 'job')
})

test('a block of half of maxBlockedMs causes a warning, and the thread resumes after a longer one', async () => {
  await using here = await open({ maxBlockedMs: 100 })
  await using lease = await here.leases.acquire('k')
  block(600)
  await lease.renew()
  assert.match(here.warnings.join(), /^HOLDFAST_LONG_PAUSE .*increase maxBlockedMs\.$/)
  assert.equal(lease.held, true)
})

test('the thread stops renewing at maxHoldMs', async () => {
  await using here = await open()
  const lease = await here.leases.acquire('k', { maxHoldMs: 1_000 })
  const other = await here.leases.acquire('other')
  // A check of one lease delivers the reports of all, but applies only its own limit.
  blockUntil('the loss is reported', () => other.held && here.count('lost') > 0)
  assert.equal(lease.signal.reason.reason, 'max-hold')
  await Promise.all([lease.release(), other.release()])
})

test('heartbeat: false leaves renewals to the caller, and list() can end early', async () => {
  await using here = await open()
  await using manual = await here.leases.acquire('manual', { heartbeat: false })
  await using _automatic = await here.leases.acquire('automatic')
  // The thread renews every grant until the application has read it, which can take a while on a busy machine.
  await until('a renewal', async () => here.events.some(({ type, key }) => type === 'renewed' && key === 'automatic'))
  here.events.length = 0
  await until('renewals', async () => here.count('renewed') >= 3)
  await manual.renew()
  assert.equal(here.events.filter(({ type, key }) => type === 'renewed' && key === 'manual').length, 1)
  const list = here.leases.list()
  assert.equal((await list.next()).value.key, 'automatic')
  await list.return()
})

test('I21: a crash ends every lease without a turn of the event loop, and an election recovers', async () => {
  await using here = await open({ ttlMs: 30_000 })
  const terms: unknown[] = []
  const election = here.leases.elect('leader', async ({ signal }) => {
    terms.push(signal)
    await once(signal, 'abort')
  })
  const group = await here.leases.acquireAll(['a', 'b'])
  await until('the first term', async () => terms.length === 1)
  assert.equal(group.held, true)
  crashWorkers()
  blockUntil('heldKeys() is empty', () => here.leases.heldKeys().length === 0)
  assert.equal(here.count('lost'), 0, 'heldKeys() runs no listeners')
  assert.deepEqual([group.held, group.signal.reason?.reason, here.count('lost')], [false, 'session', 3])
  await until('the second term', async () => terms.length === 2, 60_000)
  assert.match(here.warnings.join(), /HOLDFAST_THREAD_FAILED .*test crash/)
  await Promise.all([election.stop(), group.release()])
})

test('a thread that runs out of memory ends its leases, and its pending calls have an unknown effect', async () => {
  const store = await threadStore(configOf(newPath()))
  await using leases = createLeases(store, { ...TIMING, onWarning() {} })
  const lease = await leases.acquire('k')
  crashWorkers('memory')
  const call = async () => {
    for (;;) await store.inspect({ namespace: 'default', name: 'k' }, new CallContext())
  }
  await assert.rejects(call(), { effect: 'unknown', message: /heartbeat thread failed: .*memory/ })
  assert.equal(lease.signal.reason.reason, 'session')
})

test('I21: the thread follows the clock of the application through a system suspend', async () => {
  const system = systemEnvironment()
  let suspendedMs = 0
  const clock = {
    now: () => system.clock.now() + suspendedMs,
    wall: Date.now,
    timer: system.clock.timer.bind(system.clock),
  }
  const environment = { ...system, clock }
  const store = await threadStore(configOf(newPath()), environment)
  await using leases = createLeases(store, { ...TIMING, environment, onWarning() {} })
  const lease = await leases.acquire('k')
  suspendedMs += 30_000
  await until('a full TTL is left again', async () => lease.remainingMs > 50_000)
  assert.ok(lease.remainingMs < TIMING.ttlMs)
  suspendedMs += 120_000
  assert.deepEqual(leases.heldKeys(), [])
  // Renewals that the thread reports afterwards do not revive the lease.
  await using later = await leases.acquire('later')
  await later.renew()
  assert.deepEqual([lease.held, lease.signal.reason.reason, later.held], [false, 'expired', true])
})
