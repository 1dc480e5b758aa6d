/** Errors name the missing ACL permission. Without Pub/Sub permissions, waiters poll. */

import assert from 'node:assert/strict'
import { randomUUID } from 'node:crypto'
import { after, describe, test } from 'node:test'
import { createLeases, StoreError, StoreUnavailableError } from '../../../src/index.js'
import type { Claim } from '../../../src/store.js'
import { redisStore } from '../../../src/stores/redis.js'
import { plainClaim } from '../../support/core/claims.js'
import { SHORT_TTL, untilQueued } from '../../support/redis/fixture.js'
import { redisServer } from '../../support/servers/redis.js'
import { MINIMUM_ACL } from '../../support/servers/redis-acl.js'
import { type ClientLibrary, NEWEST_CLIENTS } from '../../support/servers/redis-clients.js'
import { until } from '../../support/waiting/until.js'

const [DRIVER = assert.fail('no client library')] = NEWEST_CLIENTS
const TTL_MS = 30_000
const call = { signal: new AbortController().signal }

type Operation =
  | 'acquire'
  | 'acquire several'
  | 'acquire what is held'
  | 'wait'
  | 'leave'
  | 'renew'
  | 'inspect'
  | 'list'
  | 'revoke'
  | 'release'
  | 'force'

/** For each permission, the operations that fail without it. */
const NEEDED: Readonly<Record<string, { readonly fail: readonly Operation[] | 'all'; readonly expected: RegExp }>> = {
  '+info': {
    fail: 'all',
    expected: /does not permit INFO \(.*info.*ACL \+info.*serverChecks: false/,
  },
  '+time': {
    fail: 'all',
    expected: /permission denied for TIME \(.*time/,
  },
  '+eval': {
    fail: ['acquire'],
    expected: /permission denied for EVAL \(.*'eval'/,
  },
  '+evalsha': { fail: ['acquire'], expected: /permission denied for EVALSHA \(.*'evalsha'/ },
  '+get': { fail: ['acquire'], expected: /permission denied for GET / },
  '+set': { fail: ['acquire'], expected: /permission denied for SET / },
  '+del': { fail: ['force', 'release'], expected: /permission denied for DEL / },
  '+pttl': {
    fail: ['acquire what is held', 'wait', 'renew', 'inspect', 'list'],
    expected: /permission denied for PTTL /,
  },
  '+exists': {
    fail: ['acquire several', 'leave'],
    expected: /permission denied for EXISTS /,
  },
  '+hmget': { fail: ['wait'], expected: /permission denied for HMGET / },
  '+hset': { fail: ['wait'], expected: /permission denied for HSET / },
  '+hdel': { fail: ['leave'], expected: /permission denied for HDEL / },
  '+pexpire': { fail: ['wait', 'renew'], expected: /permission denied for PEXPIRE / },
  '+scan': {
    fail: ['list'],
    expected: /permission denied for SCAN \(.*'scan'/,
  },
  '~holdfast:*': {
    fail: ['acquire'],
    expected: /permission denied for .* on the store's keys \(.*keys.*needs the pattern ~holdfast:\*\. /,
  },
}
/** Needed to compact a queue after many cancellations. */
const FOR_COMPACTION = ['+hlen', '+hgetall']
const FOR_NOTIFICATIONS = ['&holdfast:*', '+publish', '+subscribe', '+unsubscribe']

describe('missing ACL permissions', async () => {
  const server = await redisServer()
  after(() => server.end())

  /** Creates a new user, so that ACL changes do not disconnect other tests. */
  async function userWithout(...permissions: string[]) {
    const username = `user-${randomUUID()}`
    await server.send(
      'ACL',
      'SETUSER',
      username,
      'on',
      '>secret',
      ...MINIMUM_ACL.filter((each) => !permissions.includes(each)),
    )
    // Cached scripts and leftover keys could hide a missing permission.
    await server.send('SCRIPT', 'FLUSH')
    await server.send('FLUSHALL')
    return { port: server.port, username, password: 'secret' }
  }

  /** Runs every operation and returns the error messages of those that fail. */
  async function collectFailures(library: ClientLibrary, user: { port: number; username: string; password: string }) {
    const client = await library.open({ ...user, connect: false })
    const store = redisStore(client, { trustRestart: true })
    const failures = new Map<Operation, string>()
    const operation = async <T>(name: Operation, work: Promise<T>): Promise<T | undefined> => {
      try {
        return await work
      } catch (error) {
        assert.ok(error instanceof StoreError, `${error}`)
        assert.equal(error.effect, 'none', `${name}: ${error.message}`)
        const reason = '(permission denied .*redis\\.md$|the server does not permit INFO)'
        assert.match(error.message, new RegExp(`^redis at 127.0.0.1:${user.port}: ${reason}`))
        failures.set(name, error.message)
        return undefined
      }
    }
    const claim = (name: string): Claim => ({
      key: { namespace: 'default', name },
      owner: randomUUID(),
      ttlMs: TTL_MS,
      lockDelayMs: 0,
      minHoldMs: 0,
      fenceFloor: 0n,
      queue: false,
      life: 'outlives-process',
    })
    try {
      const mine = claim('k')
      const grant = await operation('acquire', store.acquire(mine, call))
      if (grant?.kind !== 'granted') return failures
      // Concurrent requests are batched, which uses additional commands.
      const several = ['x', 'y', 'z'].map((name) => store.acquire(claim(name), call))
      await operation('acquire several', Promise.all(several))
      await operation('acquire what is held', store.acquire(claim('k'), call))
      const waiter = { ...claim('k'), queue: true }
      await operation('wait', store.acquire(waiter, call))
      if (!failures.has('wait')) await operation('leave', store.release(waiter, call))
      await new Promise((resolve) => setTimeout(resolve, 20))
      const renewed = await operation('renew', store.renew({ ...mine, fence: grant.fence }, call))
      assert.ok(failures.has('renew') || renewed?.kind === 'renewed')
      await operation('inspect', store.inspect(mine.key, call))
      const listed = async () => {
        for await (const _ of store.list?.('default', '', call) ?? []);
      }
      await operation('list', listed())
      const other = claim('other')
      await store.acquire(other, call)
      await operation('revoke', store.revoke?.(other.key, { force: false }, call) as Promise<unknown>)
      await operation('force', store.revoke?.(other.key, { force: true }, call) as Promise<unknown>)
      await operation('release', store.release(mine, call))
      return failures
    } finally {
      await store.close()
      library.close(client)
    }
  }

  test('control: every operation works with the minimum permissions', async () => {
    for (const library of NEWEST_CLIENTS)
      assert.deepEqual([...(await collectFailures(library, await userWithout()))], [])
  })

  test('these tests cover every required permission', () => {
    assert.deepEqual([...Object.keys(NEEDED), ...FOR_COMPACTION, ...FOR_NOTIFICATIONS].sort(), [...MINIMUM_ACL].sort())
  })

  for (const [permission, { fail, expected }] of Object.entries(NEEDED)) {
    for (const library of NEWEST_CLIENTS) {
      test(`${library.name}: without ${permission}`, async () => {
        const failures = await collectFailures(library, await userWithout(permission))
        assert.deepEqual([...failures.keys()], fail === 'all' ? ['acquire'] : fail)
        for (const [operation, message] of failures) assert.match(message, expected, operation)
      })
    }
  }

  for (const missing of FOR_COMPACTION) {
    test(`without ${missing}: queue compaction reports the missing permission`, async () => {
      const client = await DRIVER.open({ ...(await userWithout(missing)), connect: false })
      const store = redisStore(client, { trustRestart: true })
      const waits = (owner: string) => store.acquire(plainClaim(owner, { queue: true, ttlMs: 10_000 }), call)
      try {
        await waits('holder')
        await waits('waiter')
        const leaving = async () => {
          for (let i = 0; i < 200; i++) {
            await waits(`leaver${i}`)
            await store.release(plainClaim(`leaver${i}`), call)
          }
        }
        await assert.rejects(leaving(), {
          message: new RegExp(`permission denied for ${missing.slice(1).toUpperCase()} `),
        })
      } finally {
        await store.close()
        DRIVER.close(client)
      }
    })
  }

  for (const missing of [...FOR_NOTIFICATIONS.map((permission) => [permission]), FOR_NOTIFICATIONS]) {
    test(`without ${missing.join(' ')}: all operations work and waiters are served`, async () => {
      const user = await userWithout(...missing)
      assert.deepEqual([...(await collectFailures(DRIVER, user))], [])
      const client = await DRIVER.open({ ...user, connect: false })
      const leases = createLeases(redisStore(client, { trustRestart: true }), SHORT_TTL)
      try {
        const first = await leases.acquire('k')
        const waiting = leases.acquire('k', { waitMs: 20_000 })
        await untilQueued(leases, 'k')
        assert.equal(await first.release(), 'released')
        const lease = await waiting
        assert.ok(lease.fence > first.fence)
        await lease.release()
      } finally {
        await leases.close()
        DRIVER.close(client)
      }
    })
  }

  test('a lease survives the temporary removal of a permission', async () => {
    const user = await userWithout()
    const client = await DRIVER.open({ ...user, connect: false })
    const risks: string[] = []
    const leases = createLeases(redisStore(client, { trustRestart: true }), {
      ttlMs: TTL_MS,
      renewEveryMs: 300,
      observe: (event) => event.type === 'at-risk' && risks.push((event.error as Error).message),
    })
    try {
      const lease = await leases.acquire('k')
      await server.send('ACL', 'SETUSER', user.username, '-pexpire')
      while (risks.length === 0 && lease.held) await new Promise((resolve) => setTimeout(resolve, 10))
      assert.match(risks[0] ?? '', /permission denied for PEXPIRE /)
      await server.send('ACL', 'SETUSER', user.username, 'off')
      await server.send('CLIENT', 'KILL', 'USER', user.username)
      await assert.rejects(leases.acquire('other', { waitMs: 0 }), (error) => error instanceof StoreUnavailableError)
      assert.ok(lease.held)
      await server.send('ACL', 'SETUSER', user.username, 'on', '+pexpire')
      // The store briefly repeats the error of a failed connection attempt.
      await until('the lease is renewed', () => lease.renew().then(() => true))
      assert.ok(lease.held)
      assert.equal(await lease.release(), 'released')
    } finally {
      await leases.close().finally(() => DRIVER.close(client))
    }
  })
})
