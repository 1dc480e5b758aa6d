/** The table store in light use. A pause is a jump of the store's clock. */
import assert from 'node:assert/strict'
import { type TestContext, test } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import pg from 'pg'
import { createLeases, systemEnvironment } from '../../../src/index.js'
import { postgresTableStore } from '../../../src/stores/postgres.js'
import { postgresFixture } from '../../support/postgres/fixture.js'
import { oldPg } from '../../support/postgres/old-pg.js'
import { until } from '../../support/waiting/until.js'

const fixture = await postgresFixture()
const { server } = fixture
const TIMEOUT_MS = 20_000
/** The interval of `afterHooks()`. */
const POLL_MS = 5
const kindOf = (text: string) =>
  text === 'SELECT 1'
    ? 'ping'
    : text.includes("'isStandby'")
      ? 'check'
      : text.includes('version()')
        ? 'greeting'
        : 'other'
let schemas = 0

/**
 * The store's time limits end only in `advance()`, and its other timers wait while `isPaused()`, so that a slow machine
 * cannot change the course of a test.
 */
function manualLimits(isPaused: () => boolean) {
  const system = systemEnvironment()
  const limits = new Set<{ at: number; fire(): void }>()
  let now = 0
  const timer = (ms, fire, options) => {
    // `pg` reports an error before the server is ready again. The store then polls until it can return the connection.
    if (ms === POLL_MS && options?.afterIo) return system.clock.timer(ms, fire, options)
    if (!options?.afterIo) {
      const tick = () => {
        if (isPaused()) real = system.clock.timer(10, tick, options)
        else fire()
      }
      let real = system.clock.timer(Math.max(ms, 10), tick, options)
      return { cancel: () => real.cancel() }
    }
    const limit = { at: now + ms, fire }
    limits.add(limit)
    return { cancel: () => void limits.delete(limit) }
  }
  const advance = (ms: number) => {
    now += ms
    for (const limit of [...limits]) if (limit.at <= now && limits.delete(limit)) limit.fire()
  }
  const clock = { now: () => now, wall: () => system.clock.wall(), timer }
  return { environment: { ...system, clock }, advance }
}

/** Returns a store that has granted a lease, on a pool with `idle` open connections. */
async function usedOnce(t: TestContext, { idle = 3, max = 10, driver = pg, port = server.port } = {}) {
  const schema = `pause_${schemas++}`
  const seen = { sent: [] as string[], opened: 0, closed: 0 }
  const hooks = { send: (text: string, send: (text: string) => Promise<unknown>, _client: object) => send(text) }
  class Client extends driver.Client {
    query(text, ...rest) {
      seen.sent.push(kindOf(text))
      return hooks.send(text, (changed) => super.query(changed, ...rest), this)
    }
    connect(...args) {
      seen.opened++
      return super.connect(...args)
    }
    end(...args) {
      // The extra connection has a subclass. It opens beside a full pool whenever a login takes 100 ms.
      if (this.constructor === Client) seen.closed++
      return super.end(...args)
    }
  }
  const pool = new driver.Pool({ ...server.config, port, max, idleTimeoutMillis: 0, Client }).on('error', () => {})
  const { environment, advance } = manualLimits(
    () => port === server.port && seen.sent.at(-1) === 'other' && pool.idleCount < pool.totalCount,
  )
  const store = postgresTableStore(pool, { schema, environment })
  const leases = createLeases(store, { ttlMs: 60_000, callTimeoutMs: TIMEOUT_MS })
  t.after(() => leases.close().finally(() => pool.end()))
  const settle = async () => {
    for (let quiet = 0; quiet < 3; await sleep(10)) quiet = pool.idleCount === pool.totalCount ? quiet + 1 : 0
  }
  /** Returns the statements that preceded the work. */
  const lease = () => {
    seen.sent.length = 0
    return leases.run('key', { waitMs: 0 }, () => [...seen.sent])
  }
  await lease()
  await settle()
  const clients = await Promise.all(Array.from({ length: Math.max(idle, pool.totalCount) }, () => pool.connect()))
  for (const [i, client] of [...clients.entries()].reverse()) client.release(i >= idle)
  seen.opened = seen.closed = 0
  const hasSent = (kind: string, count = 1) =>
    until(`a ${kind} is sent`, async () => seen.sent.filter((each) => each === kind).length >= count)
  return { schema, pool, clients, leases, seen, hooks, advance, lease, settle, hasSent }
}

for (const [name, options] of Object.entries({
  'an open pool': {},
  'an open pool of pg 8.7': { driver: oldPg },
  'a pool that has closed its connections': { idle: 0 },
}))
  test(`after a pause, only a check and the grant precede the work on ${name}`, async (t) => {
    const { advance, lease } = await usedOnce(t, options)
    advance(30_000)
    assert.deepEqual(await lease(), ['check', 'other'])
    assert.deepEqual(await lease(), ['other'])
  })

test('with a lease every 2 s, the check is repeated after the caller, on the same connection', async (t) => {
  const { advance, lease, seen, settle } = await usedOnce(t, { idle: 1 })
  await lease()
  let checks = 0
  for (let i = 0; i < 21; i++) {
    advance(2_000)
    assert.deepEqual(await lease(), ['other'])
    await settle()
    if (seen.sent.includes('check')) checks++
  }
  assert.deepEqual({ checks, opened: seen.opened }, { checks: 2, opened: 0 })
})

test('the repeated check leaves the connection free for the release of brief work', async (t) => {
  const { advance, lease, leases, seen, hasSent } = await usedOnce(t, { idle: 1 })
  await lease()
  advance(20_000)
  seen.sent.length = 0
  await leases.run('key', () => sleep(25))
  await hasSent('check')
  assert.deepEqual(seen.sent, ['ping', 'other', 'other', 'check'])
})

test('steady load at a distance gets its work done, and its check is repeated in time', async (t) => {
  const proxy = await fixture.proxy(t)
  const { advance, leases, hasSent, seen } = await usedOnce(t, { port: proxy.port })
  proxy.delay(30)
  advance(20_000)
  seen.sent.length = 0
  let isChecked = false
  const loops = Array.from({ length: 8 }, async (_, i) => {
    await sleep(i * 10)
    for (let done = 0; done < 3 || !isChecked;) await leases.run(`key ${i}`, () => done++)
  })
  await Promise.all([...loops, hasSent('check').finally(() => (isChecked = true))])
  assert.equal(seen.sent.filter((kind) => kind === 'check').length, 1)
})

test('a slow check closes no connection, and its result is used', async (t) => {
  const { advance, lease, hooks, seen, hasSent, settle } = await usedOnce(t)
  const held: (() => void)[] = []
  hooks.send = (text, send) =>
    kindOf(text) === 'check' ? new Promise<void>((resume) => held.push(resume)).then(() => send(text)) : send(text)
  advance(35_000)
  const leased = lease()
  await hasSent('check')
  advance(1_000)
  await hasSent('check', 2)
  advance(1_000)
  held[0]()
  await leased
  held[1]()
  await settle()
  assert.equal(seen.closed, 0)
})

for (const { max, idle, busy, silent } of [
  { max: 10, idle: 3, busy: 0, silent: ['check', 'ping'] },
  { max: 10, idle: 1, busy: 0, silent: ['check'] },
  { max: 4, idle: 4, busy: 3, silent: ['ping'] },
  { max: 2, idle: 2, busy: 0, silent: ['ping'] },
  { max: 1, idle: 1, busy: 0, silent: ['ping'] },
])
  test(`a call outlives ${idle - busy} dead connections in a pool of ${max}, and only those are closed`, async (t) => {
    const { advance, lease, hooks, clients, pool, seen, hasSent, settle } = await usedOnce(t, { max, idle })
    const borrowed = await Promise.all(Array.from({ length: busy }, () => pool.connect()))
    hooks.send = (text, send, client) => (clients.includes(client) ? new Promise(() => {}) : send(text))
    advance(35_000)
    const leased = lease()
    for (const kind of silent) await hasSent(kind).then(() => advance(kind === 'ping' ? 400 : 100))
    await leased
    for (const client of borrowed) client.release()
    advance(TIMEOUT_MS)
    await settle()
    assert.equal(seen.closed, idle - busy)
  })

test('a connection that was returned in a failed transaction is replaced', async (t) => {
  const { advance, lease, clients, seen } = await usedOnce(t, { idle: 1 })
  await assert.rejects(clients[0].query('begin; select 1 / 0'))
  advance(35_000)
  await lease()
  assert.equal(seen.closed, 1)
})

type Context = Awaited<ReturnType<typeof usedOnce>>
const rewrite =
  (change: (text: string) => string) =>
  ({ hooks }: Context) => {
    hooks.send = (text, send) => send(change(text))
  }
const asVersion13 = (text: string) => text.replace("current_setting('server_version_num')", '130000')
const withoutFunction = (text: string) => text.replace('pg_is_in_recovery', 'missing')
const REFUSALS: [string, RegExp, (context: Context) => unknown][] = [
  ['an unlogged table', /is unlogged/, ({ schema }) => server.sql(`alter table ${schema}.leases set unlogged`)],
  ['an open transaction', /inside a transaction/, ({ clients }) => clients[0].query('begin')],
  ['an old server', /unsupported server/, rewrite(asVersion13)],
  ['an old server that rejects the check', /unsupported server/, rewrite((text) => asVersion13(withoutFunction(text)))],
  ['an error in the check', /missing\(\) does not exist/, rewrite(withoutFunction)],
]

for (const [name, message, arrange] of REFUSALS)
  test(`after a pause, ${name} fails the call before the grant, and closes no connection`, async (t) => {
    const context = await usedOnce(t)
    await arrange(context)
    context.advance(30_000)
    await assert.rejects(context.lease(), message)
    assert.ok(!context.seen.sent.includes('other'), `${context.seen.sent}`)
    assert.equal(context.seen.closed, 0)
  })

test('after a pause, a standby is refused', async (t) => {
  const context = await usedOnce(t)
  rewrite((text) => text.replace('pg_is_in_recovery()', 'true'))(context)
  context.advance(30_000)
  await assert.rejects(context.lease(), /is a standby/)
})
