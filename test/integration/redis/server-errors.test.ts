/** Temporary server errors must not end a lease before its deadline. */

import assert from 'node:assert/strict'
import { mkdirSync, rmSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { describe, test } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import { freePort } from '../../../lab/torture/servers/ports.js'
import type { RawConnection } from '../../../lab/torture/servers/resp.js'
import { type Leases, StoreUnavailableError, StoreUnsafeError } from '../../../src/index.js'
import { skippableEnvironment } from '../../support/core/skippable-clock.js'
import { assertRenewalsFailed, EventLog, waitForLoss } from '../../support/redis/events.js'
import { now, ownerAt, redisFixture } from '../../support/redis/fixture.js'
import { type RedisServer, redisServer } from '../../support/servers/redis.js'
import { loadDrivers, NEWEST_CLIENTS } from '../../support/servers/redis-clients.js'
import { until } from '../../support/waiting/until.js'

const TTL_MS = 30_000
const OPTIONS = { ttlMs: TTL_MS, renewEveryMs: 300, store: { connectTimeoutMs: 5_000 } }
const [DRIVER = assert.fail('no client library')] = NEWEST_CLIENTS

/** A server, and a connection that was opened before the condition began. */
interface Target {
  readonly server: RedisServer
  readonly connection: RawConnection
}

interface Condition {
  readonly description: string
  readonly args?: readonly string[]
  readonly prepare?: (target: Target) => Promise<unknown>
  readonly begin: (target: Target) => Promise<unknown>
  readonly end: (target: Target) => Promise<unknown>
  /** The expected error of a new acquisition. */
  readonly acquireError: RegExp
  /** The expected renewal error, or `null` if renewals succeed. */
  readonly atRisk: RegExp | null
}

const CONDITIONS: readonly Condition[] = [
  {
    description: 'out of memory',
    begin: ({ connection }) => connection.send('CONFIG', 'SET', 'maxmemory', '1'),
    end: ({ connection }) => connection.send('CONFIG', 'SET', 'maxmemory', '0'),
    acquireError: /could not acquire "k": SET failed: .*out of memory.*\(OOM /,
    // A renewal needs no memory.
    atRisk: null,
  },
  {
    description: 'B054: blocked by another script',
    args: ['--busy-reply-threshold', '50'],
    async begin({ server }) {
      const busy = await server.connection({ timeoutMs: 20_000 })
      busy.send('EVAL', 'while true do end', 0).catch(() => busy.close())
      await until('the script runs', () =>
        server.send('PING').then(
          () => false,
          (error) => /BUSY/.test(`${error}`),
        ),
      )
    },
    end: ({ server }) => server.send('SCRIPT', 'KILL'),
    acquireError: /could not acquire "k": .*busy running another script.*\(BUSY /,
    atRisk: /busy running another script.*\(BUSY /,
  },
  {
    description: 'loading its data',
    // With these settings, Redis serves its clients after each key of a snapshot. In the log of commands it does so
    // only after 1,024 keys, whose delays add up to more than a call timeout on a busy machine.
    args: [
      ...['--appendonly', 'yes', '--appendfsync', 'always', '--rdbcompression', 'no'],
      ...['--key-load-delay', '20000', '--loading-process-events-interval-bytes', '1024'],
    ],
    async prepare({ connection }) {
      await connection.send('EVAL', 'for i = 1, 2000 do redis.call("SET", "data:" .. i, string.rep("x", 1024)) end', 0)
      await connection.send('BGREWRITEAOF')
      while (/aof_rewrite_in_progress:1/.test(String(await connection.send('INFO', 'persistence')))) await sleep(10)
    },
    async begin({ server }) {
      await server.kill()
      await server.start({ loading: true })
    },
    end: async ({ server }) => {
      await server.send('CONFIG', 'SET', 'key-load-delay', '0')
      while (/loading:1/.test(String(await server.send('INFO', 'persistence')))) await sleep(20)
    },
    acquireError: /could not acquire "k": the server is still loading its data/,
    atRisk: /loading its data/,
  },
  {
    description: 'cannot save to disk',
    args: ['--dbfilename', 'dump'],
    async begin({ server, connection }) {
      // A non-empty directory at the dump's path makes saving fail.
      mkdirSync(join(server.directory, 'dump'))
      writeFileSync(join(server.directory, 'dump', 'file'), '')
      await connection.send('CONFIG', 'SET', 'save', '3600 1')
      await connection.send('BGSAVE')
      while (!/rdb_last_bgsave_status:err/.test(String(await connection.send('INFO', 'persistence')))) await sleep(10)
    },
    async end({ server, connection }) {
      rmSync(join(server.directory, 'dump'), { recursive: true })
      await connection.send('BGSAVE')
      while (!/rdb_last_bgsave_status:ok/.test(String(await connection.send('INFO', 'persistence')))) await sleep(10)
    },
    acquireError: /could not acquire "k": SET failed: .*cannot save to disk.*\(MISCONF /,
    atRisk: /cannot save to disk.*\(MISCONF /,
  },
  {
    description: 'too few replicas',
    begin: ({ connection }) => connection.send('CONFIG', 'SET', 'min-replicas-to-write', '1'),
    end: ({ connection }) => connection.send('CONFIG', 'SET', 'min-replicas-to-write', '0'),
    acquireError: /could not acquire "k": SET failed: .*min-replicas-to-write.*\(NOREPLICAS /,
    atRisk: /min-replicas-to-write.*NOREPLICAS /,
  },
  {
    description: 'too many clients',
    async begin({ connection }) {
      await connection.send('CONFIG', 'SET', 'maxclients', '1')
      await connection.send('CLIENT', 'KILL', 'SKIPME', 'yes')
    },
    end: ({ connection }) => connection.send('CONFIG', 'SET', 'maxclients', '1000'),
    // Most drivers do not expose the error that Redis sends when it rejects a connection.
    acquireError:
      /could not acquire "k": .*(max number of clients reached|closed before the first reply .* maxclients)/,
    atRisk: /max number of clients reached|maxclients/,
  },
]

async function checkRecovery(condition: Condition, library = DRIVER): Promise<void> {
  const { description, args = [], acquireError, atRisk } = condition
  const server = await redisServer({ args })
  const connection = await server.connection()
  const log = new EventLog()
  const fixture = await redisFixture(server, library, { ...OPTIONS, observe: log.observe })
  try {
    await condition.prepare?.({ server, connection })
    const lease = await fixture.leases.acquire('held')
    await condition.begin({ server, connection })
    const begunAt = now()
    while (log.count(atRisk ? 'at-risk' : 'renewed', begunAt) === 0 && now() < begunAt + TTL_MS) await sleep(10)
    if (atRisk) await until(`a renewal fails with ${atRisk}`, async () => atRisk.test(log.lastRisk(begunAt)))
    // This call comes after the renewal, because the store briefly repeats the error of a failed connection attempt.
    // Any earlier, it could report an attempt that the heartbeat made while the server was down.
    const error = await captureError(fixture.leases)
    assert.ok(error instanceof StoreUnavailableError, `${error}`)
    assert.match(error.message, acquireError)
    assert.ok(lease.held, `${description}: the lease must still be held`)

    await condition.end({ server, connection })
    const endedAt = now()
    while (log.count('renewed', endedAt) === 0 && lease.held) await sleep(10)
    assert.ok(lease.held, `lost: ${lease.signal.reason}`)
    assert.equal(await ownerAt(server, 'held'), lease.owner)
    await (await fixture.leases.acquire('k', { waitMs: 1000 })).release()
    assert.equal(await lease.release(), 'released')
  } finally {
    await fixture.end()
    connection.close()
    await server.end()
  }
}

const captureError = (leases: Leases): Promise<unknown> => leases.acquire('k', { waitMs: 0 }).catch((error) => error)

await loadDrivers()

describe('temporary server errors', { concurrency: 6 }, () => {
  for (const condition of CONDITIONS) {
    test(`${condition.description}: the error is reported and the lease survives`, () => checkRecovery(condition))
  }

  test('an error that outlasts the TTL is named in the loss message', async () => {
    const server = await redisServer()
    // With a short TTL, one stall could end the lease before any renewal has had a reply.
    const { environment, skip } = skippableEnvironment()
    const fixture = await redisFixture(server, DRIVER, { ...OPTIONS, environment })
    try {
      const lease = await fixture.leases.acquire('held')
      await server.send('CONFIG', 'SET', 'min-replicas-to-write', '1')
      const isRefusal = (event) => event.type === 'at-risk' && /NOREPLICAS/.test(event.error.message)
      await until('two renewals are refused', async () => fixture.events.filter(isRefusal).length >= 2)
      assert.ok(lease.held)
      skip(lease.remainingMs)
      assert.equal((await waitForLoss(lease)).reason, 'expired')
      assertRenewalsFailed(lease, fixture.events, /NOREPLICAS/)
    } finally {
      await fixture.end()
      await server.end()
    }
  })
})

// These run one at a time, because creating a node-redis client blocks the process for seconds on a busy machine.
describe('a change of role', () => {
  for (const library of NEWEST_CLIENTS) {
    for (const stale of ['yes', 'no']) {
      test(`${library.name}: demoted to a replica (replica-serve-stale-data ${stale}) and promoted again`, async () => {
        const server = await redisServer({ args: ['--replica-serve-stale-data', stale] })
        const log = new EventLog()
        const fixture = await redisFixture(server, library, { ...OPTIONS, observe: log.observe })
        try {
          const lease = await fixture.leases.acquire('held', { heartbeat: false })
          // The master does not exist, so the replica keeps its data.
          await server.send('REPLICAOF', '127.0.0.1', await freePort())
          const demotedAt = now()
          const [first, second] = [await captureError(fixture.leases), await captureError(fixture.leases)]
          assert.ok(first instanceof StoreUnavailableError, `${first}`)
          assert.match(first.message, stale === 'yes' ? /read-only replica.*\(READONLY/ : /has lost its master/)
          assert.ok(second instanceof StoreUnsafeError, `${second}`)
          assert.match(second.message, /is a replica of 127\.0\.0\.1:\d+ \(INFO: role:slave\).*Connect to the master/)
          await assert.rejects(lease.renew(), StoreUnavailableError)
          assert.match(log.lastRisk(demotedAt), stale === 'yes' ? /READONLY/ : /MASTERDOWN/)
          assert.ok(lease.held, 'a failed renewal must not end the lease')

          await server.send('REPLICAOF', 'NO', 'ONE')
          await lease.renew()
          assert.ok(lease.held, `lost: ${lease.signal.reason}`)
          // The unsafe configuration is cached for one second.
          await sleep(1100)
          await (await fixture.leases.acquire('k', { waitMs: 0 })).release()
          assert.equal(await lease.release(), 'released')
        } finally {
          await fixture.end()
          await server.end()
        }
      })
    }
  }
})
