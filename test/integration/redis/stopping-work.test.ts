/** The server executes a renewal, but its replies are lost. The key passes on early only if the work has ended. */
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { describe, type TestContext, test } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import { connect } from '../../../src/connect/index.js'
import type { Lease, Leases } from '../../../src/index.js'
import { deferred } from '../../../src/util/async.js'
import { tcpProxy } from '../../../src/verification/faults/index.js'
import { TESTS_A_DEADLINE } from '../../support/host/stalls.js'
import { now } from '../../support/redis/fixture.js'
import { redisServer } from '../../support/servers/redis.js'

const OPTIONS = { ttlMs: 9_000, waitForStore: true, onWarning() {} }
/** The lost renewal keeps the key for about a third of the TTL after the holder's deadline. This is halfway there. */
const EARLY_MS = OPTIONS.ttlMs * (1 + 1 / 6)

type Work = (lease: Lease) => Promise<void>
type Holder = (leases: Leases, work: Work) => unknown

const run: Holder = (leases, work) => leases.run('k', work).catch(() => {})

const SLOW_HOLDERS: Record<string, Holder> = {
  'run()': run,
  'run() with close() after the loss': (leases, work) =>
    run(leases, (lease) => {
      lease.signal.addEventListener('abort', () => void leases.close().catch(() => {}))
      return work(lease)
    }),
  'a leader that outlasts drainMs': (leases, work) => leases.elect('k', { drainMs: 1 }, work),
}

const urlOf = (members: readonly { port: number }[]) =>
  members.map(({ port }) => `redis://127.0.0.1:${port}?trust-restart=yes`)

/** Returns the time from the start of the work to the next holder. Slow work lasts until then. */
async function takeOver(t: TestContext, servers: readonly { port: number }[], hold: Holder, isSlow: boolean) {
  const options = { ...OPTIONS, namespace: t.name.replace(/\W/g, '') }
  const proxies = await Promise.all(servers.map(({ port }) => tcpProxy({ port, latencyMs: 60 })))
  const ours = await connect(urlOf(proxies), options)
  t.after(async () => {
    for (const proxy of proxies) proxy.heal()
    await ours.close().catch(() => {})
    await Promise.all(proxies.map((proxy) => proxy.close()))
  })
  await using others = await connect(urlOf(servers), options)
  // A lost reply must belong to a script that the server has loaded.
  await ours.run('warm', (lease) => lease.renew())
  const [started, stopped] = [deferred<number>(), deferred()]
  hold(ours, async ({ signal }) => {
    started.resolve(now())
    // The renewal must be the first request without a reply. A connection that had already stalled would not carry it.
    await sleep(OPTIONS.ttlMs / 5)
    for (const proxy of proxies) proxy.loseReplies()
    await (isSlow ? stopped.promise : once(signal, 'abort'))
  })
  const startedAt = await started.promise
  return await others.run('k', () => now() - startedAt).finally(stopped.resolve)
}

describe('a holder that gets no replies', { concurrency: true, ...TESTS_A_DEADLINE }, async () => {
  const all = await Promise.all([redisServer(), redisServer(), redisServer(), redisServer()])
  test.after(() => Promise.all(all.map((server) => server.end())))

  for (const [store, servers] of Object.entries({ Redis: all.slice(0, 1), quorum: all.slice(1) })) {
    test(`${store}: work that stops at once passes the key on early`, async (t) => {
      const ms = await takeOver(t, servers, run, false)
      assert.ok(ms < EARLY_MS, `taken after ${ms} ms`)
    })

    for (const [name, hold] of Object.entries(SLOW_HOLDERS)) {
      test(`${store}: ${name} keeps the renewed key`, async (t) => {
        const ms = await takeOver(t, servers, hold, true)
        assert.ok(ms > EARLY_MS, `taken after ${ms} ms`)
      })
    }
  }
})
