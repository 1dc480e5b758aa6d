/** The server goes silent while a lease is held, seen through real sockets by both drivers. */

import assert from 'node:assert/strict'
import { describe, test } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import type { Lease } from '../../../src/index.js'
import {
  now,
  ownerAt,
  type RedisFixture,
  redisFixture,
  SHORT_TTL,
  untilQueued,
  untilRenewed,
} from '../../support/redis/fixture.js'
import { acquireSoon } from '../../support/redis/stage.js'
import { type RedisServer, redisServer } from '../../support/servers/redis.js'
import { type ClientLibrary, loadDrivers, NEWEST_CLIENTS } from '../../support/servers/redis-clients.js'
import { until } from '../../support/until.js'

interface Silence {
  readonly what: string
  readonly begin: (server: RedisServer, fixture: RedisFixture) => void
  readonly end: (server: RedisServer, fixture: RedisFixture) => void
}

const SILENCES: readonly Silence[] = [
  {
    what: 'a proxy drops everything',
    begin: (_, fixture) => fixture.proxy.hole(),
    end: (_, fixture) => fixture.proxy.heal(),
  },
  { what: 'SIGSTOP', begin: (server) => server.pause(), end: (server) => server.resume() },
]

/** When the belief ended, by the signal, and when `held` was last read to be true. */
async function endOfBelief(lease: Lease): Promise<{ abortedAt: number; lastHeldAt: number }> {
  let abortedAt = 0
  let lastHeldAt = 0
  lease.signal.addEventListener('abort', () => {
    abortedAt = now()
  })
  // Looks seldom enough that it is the lease's own timer that ends it.
  while (abortedAt === 0) {
    const readAt = now()
    if (lease.held) lastHeldAt = readAt
    await sleep(lease.remainingMs > 20 ? 10 : 30)
  }
  return { abortedAt, lastHeldAt }
}

/** Between two readings of the clock. */
function deadlineOf(lease: Lease): { earliest: number; latest: number } {
  const before = now()
  const { remainingMs } = lease
  return { earliest: before + remainingMs, latest: now() + remainingMs }
}

async function hungWhileHeld(library: ClientLibrary, silence: Silence): Promise<void> {
  const server = await redisServer()
  const ours = await redisFixture(server, library, { ...SHORT_TTL, renewEveryMs: 300 })
  const others = await redisFixture(server, library, { ...SHORT_TTL, label: 'others' })
  try {
    // Who has just begun may be slow on a busy machine.
    for (const { leases } of [ours, others]) await (await acquireSoon(leases, 'warm')).release()
    const lease = await acquireSoon(ours.leases, 'k')
    const given = await acquireSoon(ours.leases, 'given back')
    await untilRenewed(ours.events, 'k')
    const theirs = others.leases.acquire('k').then((lease) => ({ lease, at: now() }))
    // Where an assertion fails first, that is what is told.
    theirs.catch(() => {})
    await untilQueued(ours.leases, 'k')

    silence.begin(server, ours)
    // A reply that is already on its way can still move the deadline.
    let deadline = deadlineOf(lease)
    ours.leases.observe(({ type, key }) => {
      if (type === 'renewed' && key === 'k' && lease.held) deadline = deadlineOf(lease)
    })
    const calls = [
      ours.leases.acquire('other', { waitMs: 0 }),
      ours.leases.acquire('k', { waitMs: 0 }),
      ours.leases.acquire('other', { waitMs: 300 }),
      ours.leases.inspect('k'),
    ].map((call) => assert.rejects(call, { code: 'ERR_LEASE_UNAVAILABLE' }))
    const releasing = given.release()
    const { abortedAt, lastHeldAt } = await endOfBelief(lease)

    assert.ok(abortedAt >= deadline.earliest, `aborted ${deadline.earliest - abortedAt} ms before the deadline`)
    assert.ok(lastHeldAt < deadline.latest, `believed ${lastHeldAt - deadline.latest} ms after the deadline`)
    assert.equal(lease.held, false)
    assert.equal((lease.signal.reason as { reason?: string }).reason, 'expired')
    assert.ok(ours.events.some(({ type }) => type === 'at-risk'))

    await Promise.all(calls)
    assert.equal(await releasing, 'unknown')
    assert.equal(await lease.release(), 'lost')

    silence.end(server, ours)
    const next = await theirs
    assert.ok(next.at > deadline.latest, `another held ${deadline.latest - next.at} ms before the deadline`)
    assert.ok(next.lease.fence > lease.fence)
    assert.equal(await ownerAt(server, 'k'), next.lease.owner)
    await next.lease.release()

    const again = await acquireSoon(ours.leases, 'k')
    assert.ok(again.fence > next.lease.fence)
    await untilRenewed(ours.events, 'k')
    assert.equal(await again.release(), 'released')
    assert.equal(await ownerAt(server, 'k'), null)
    await until('the failed requests have left nothing', async () => (await ownerAt(server, 'other')) === null)
  } finally {
    server.resume()
    await Promise.all([ours.end(), others.end()])
    await server.end()
  }
}

/** Loses a heartbeat, and then the connection that was opened to repeat it. */
async function briefSilence(library: ClientLibrary): Promise<void> {
  const server = await redisServer()
  const ours = await redisFixture(server, library, { ttlMs: 12_000, renewEveryMs: 500, callTimeoutMs: 1_600 })
  try {
    const lease = await ours.leases.acquire('k')
    await untilRenewed(ours.events, 'k')
    const { connections } = ours.proxy.counts
    ours.proxy.hole()
    await until('the store tries another connection', async () => ours.proxy.counts.connections > connections)
    ours.proxy.heal()
    assert.ok(ours.proxy.counts.lostRequestBytes > 0, 'the heartbeat was lost')
    await untilRenewed(ours.events, 'k')
    assert.ok(lease.held, `${lease.signal.reason}`)
    assert.equal(await ownerAt(server, 'k'), lease.owner)
    assert.equal(await lease.release(), 'released')
  } finally {
    await ours.end()
    await server.end()
  }
}

await loadDrivers()

describe('the server is unresponsive while a lease is held', { concurrency: true }, () => {
  for (const library of NEWEST_CLIENTS) {
    for (const silence of SILENCES) {
      test(`${library.name}: ${silence.what}: lost at its deadline, before the successor starts`, () =>
        hungWhileHeld(library, silence))
    }
    test(`${library.name}: the lease survives a brief outage`, () => briefSilence(library))
  }
})
