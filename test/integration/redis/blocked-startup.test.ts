/** The event loop blocks while the store inspects a server. The test advances both hosts' clocks instead of waiting. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { systemEnvironment } from '../../../src/index.js'
import { validateOptions } from '../../../src/stores/redis/options.js'
import { computeGracePeriod } from '../../../src/stores/redis/restart-grace.js'
import { relay } from '../../support/network/relay.js'
import { redisContext } from '../../support/redis/context.js'

const CALL = { signal: new AbortController().signal }
const MAX_TTL_MS = 60_000

/** The server starts out just too old for a grace period. */
async function setUp(t) {
  const redis = await redisContext(t, { clock: true })
  const system = systemEnvironment()
  let skippedMs = 0
  const skip = (ms: number) => {
    skippedMs += ms
    redis.server.stepClock(ms)
  }
  const clock = {
    now: () => system.clock.now() + skippedMs,
    wall: () => system.clock.wall() + skippedMs,
    timer: (...args) => system.clock.timer(...args),
  }
  let duringInfo: (() => unknown) | undefined
  let delivered: Promise<unknown> = Promise.resolve()
  const proxy = await relay(redis.server.port, (chunk, client) => {
    const action = chunk.includes('uptime_in_seconds') ? duringInfo : undefined
    if (action) duringInfo = undefined
    delivered = delivered.then(action).then(() => client.write(chunk))
  })
  redis.atEnd(proxy.close)
  skip(MAX_TTL_MS + 3_000)
  const store = { trustRestart: false, maxTtlMs: MAX_TTL_MS, environment: { ...system, clock } }
  const contender = await redis.contender({ client: { port: proxy.port }, store })
  const inspect = (action?: () => unknown) => {
    duringInfo = action
    return contender.store.probe(CALL)
  }
  return { server: redis.server, leases: contender.leases, skip, inspect }
}

for (const blockMs of [3_500, 20_000])
  test(`a block of ${blockMs} ms in the first or a later inspection causes no grace period or warning`, async (t) => {
    const { leases, skip, inspect } = await setUp(t)
    for (const key of ['first', 'later']) {
      const { findings } = await inspect(() => skip(blockMs))
      assert.deepEqual(
        findings.filter(({ level }) => level !== 'info'),
        [],
      )
      await leases.run(key, { waitMs: 0 }, () => {})
    }
  })

test('a restart during a block gets its grace period, which another block does not shorten', async (t) => {
  const { server, leases, skip, inspect } = await setUp(t)
  let restarted: Promise<unknown> | undefined
  await inspect(() => {
    restarted = server
      .kill()
      .then(() => server.start({ empty: true }))
      .then(() => skip(3_500))
    return restarted
  }).catch(() => {})
  await restarted
  await inspect(() => skip(30_000))
  await assert.rejects(leases.acquire('k', { waitMs: 0 }), { code: 'ERR_LEASE_NOT_READY', message: /server started/ })
  skip(MAX_TTL_MS)
  await leases.run('k', { waitMs: 0 }, () => {})
})

test("a step of the server's clock is still noticed after a block", async (t) => {
  const { server, leases, skip, inspect } = await setUp(t)
  await inspect(() => skip(3_500))
  server.stepClock(20_000)
  await inspect()
  await assert.rejects(leases.acquire('k', { waitMs: 0 }), { code: 'ERR_LEASE_NOT_READY', message: /clock jumped/ })
})

test('a refusal in the grace period gives the present age of the server, not that of the inspection', async (t) => {
  const { server, leases, skip, inspect } = await setUp(t)
  await server.kill()
  await server.start({ empty: true })
  await inspect()
  const reportedAge = async () => {
    const { why } = await leases.acquire('k', { waitMs: 0 }).catch((error) => error)
    return Number(/started (\d+) s ago/.exec(why)?.[1])
  }
  const before = await reportedAge()
  skip(20_000)
  const after = await reportedAge()
  assert.ok(after >= before + 20, `${before} s, then ${after} s`)
})

test('a block after a prompt inspection is not mistaken for a step back of the clock', async (t) => {
  const { skip, inspect } = await setUp(t)
  await inspect()
  const { findings } = await inspect(() => skip(20_000))
  assert.deepEqual(
    findings.filter(({ level }) => level !== 'info'),
    [],
  )
})

test('a step of the clock that a slow first inspection hides does not shorten the grace period by its size', () => {
  // The server starts just before it replies. Its clock is 30 s behind, and is then corrected.
  const first = { sentAt: 0, receivedAt: 30_000, uptimeMs: 0, clockSkewMs: 0 }
  const second = { sentAt: 31_000, receivedAt: 31_000, uptimeMs: 31_000, clockSkewMs: 0 }
  const { readyAt } = computeGracePeriod(second, first, '', validateOptions({ maxTtlMs: MAX_TTL_MS }))
  // Uptime has a resolution of one second.
  assert.ok(readyAt >= first.receivedAt + MAX_TTL_MS - 1_000, `ready at ${readyAt}`)
})
