/** A user who lacks one of the rights that the store needs is told which one; who lacks those for notifications waits longer. */

import assert from 'node:assert/strict'
import { randomUUID } from 'node:crypto'
import { after, describe, test } from 'node:test'
import { createLeases, StoreError, StoreUnavailableError } from '../../../src/index.js'
import type { Claim } from '../../../src/store.js'
import { redisStore } from '../../../src/stores/redis.js'
import { plainClaim } from '../../support/claims.js'
import { SHORT_TTL, untilQueued } from '../../support/redis/fixture.js'
import { redisServer } from '../../support/servers/redis.js'
import { type ClientLibrary, NEWEST_CLIENTS } from '../../support/servers/redis-clients.js'
import { LEAST_RIGHTS } from '../../support/servers/redis-rights.js'

const [ONE = assert.fail('no client library')] = NEWEST_CLIENTS
const TTL_MS = 30_000
const call = { signal: new AbortController().signal }

type Step =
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

/** Without it, these fail; all others work. */
const NEEDED: Readonly<Record<string, { readonly fail: readonly Step[] | 'all'; readonly says: RegExp }>> = {
  '+info': {
    fail: 'all',
    says: /its user may not run INFO; what the user needs is in docs\/stores\/redis\.md \(.*info/,
  },
  '+time': {
    fail: 'all',
    says: /its user may not run TIME; what the user needs is in docs\/stores\/redis\.md \(.*time/,
  },
  '+eval': {
    fail: ['acquire'],
    says: /its user may not run EVAL; what the user needs is in docs\/stores\/redis\.md \(.*'eval'/,
  },
  '+evalsha': { fail: ['acquire'], says: /its user may not run EVALSHA; what the user needs is .* \(.*'evalsha'/ },
  '+get': { fail: ['acquire'], says: /its user may not run GET; what the user needs is in docs/ },
  '+set': { fail: ['acquire'], says: /its user may not run SET; what the user needs is in docs/ },
  '+del': { fail: ['force', 'release'], says: /its user may not run DEL; what the user needs is in docs/ },
  '+pttl': {
    fail: ['acquire what is held', 'wait', 'renew', 'inspect', 'list'],
    says: /its user may not run PTTL; what the user needs/,
  },
  '+exists': {
    fail: ['acquire several', 'leave'],
    says: /its user may not run EXISTS; what the user needs is in docs/,
  },
  '+hmget': { fail: ['acquire'], says: /its user may not run HMGET; what the user needs is in docs/ },
  '+hset': { fail: ['wait'], says: /its user may not run HSET; what the user needs is in docs/ },
  '+hdel': { fail: ['leave'], says: /its user may not run HDEL; what the user needs is in docs/ },
  '+pexpire': { fail: ['wait', 'renew'], says: /its user may not run PEXPIRE; what the user needs is in docs/ },
  '+scan': {
    fail: ['list'],
    says: /its user may not run SCAN; what the user needs is in docs\/stores\/redis\.md \(.*'scan'/,
  },
  '~holdfast:*': {
    fail: ['acquire'],
    says: /its user may not use the store's keys; what the user needs .*keys/,
  },
}
/** Needed once many have left a line while others stay in it. */
const FOR_LEAVERS = ['+hlen', '+hgetall']
const FOR_HINTS = ['&holdfast:*', '+publish', '+subscribe', '+unsubscribe']

describe('a user without one of the least rights', async () => {
  const server = await redisServer()
  after(() => server.end())

  /** A user of its own, so that no other test's connection is ended by the change. */
  async function userWithout(...rights: string[]) {
    const username = `user-${randomUUID()}`
    await server.send(
      'ACL',
      'SETUSER',
      username,
      'on',
      '>secret',
      ...LEAST_RIGHTS.filter((each) => !rights.includes(each)),
    )
    // What another user has left in the server's memory hides no missing right.
    await server.send('SCRIPT', 'FLUSH')
    await server.send('FLUSHALL')
    return { port: server.port, username, password: 'secret' }
  }

  /** What each step of a lease's life says, where it fails. */
  async function lifeOf(library: ClientLibrary, user: { port: number; username: string; password: string }) {
    const client = await library.open({ ...user, connect: false })
    const store = redisStore(client, { trustRestart: true })
    const failures = new Map<Step, string>()
    const step = async <T>(name: Step, work: Promise<T>): Promise<T | undefined> => {
      try {
        return await work
      } catch (error) {
        assert.ok(error instanceof StoreError, `${error}`)
        assert.equal(error.effect, 'none', `${name}: ${error.message}`)
        assert.match(error.message, new RegExp(`^redis at 127.0.0.1:${user.port}: its user may not `))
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
      const grant = await step('acquire', store.acquire(mine, call))
      if (grant?.kind !== 'granted') return failures
      // What is asked for while something is under way travels together.
      const several = ['x', 'y', 'z'].map((name) => store.acquire(claim(name), call))
      await step('acquire several', Promise.all(several))
      await step('acquire what is held', store.acquire(claim('k'), call))
      const waiter = { ...claim('k'), queue: true }
      await step('wait', store.acquire(waiter, call))
      if (!failures.has('wait')) await step('leave', store.release(waiter, call))
      await new Promise((resolve) => setTimeout(resolve, 20))
      const renewed = await step('renew', store.renew({ ...mine, fence: grant.fence }, call))
      assert.ok(failures.has('renew') || renewed?.kind === 'renewed')
      await step('inspect', store.inspect(mine.key, call))
      const listed = async () => {
        for await (const _ of store.list?.('default', '', call) ?? []);
      }
      await step('list', listed())
      const other = claim('other')
      await store.acquire(other, call)
      await step('revoke', store.revoke?.(other.key, { force: false }, call) as Promise<unknown>)
      await step('force', store.revoke?.(other.key, { force: true }, call) as Promise<unknown>)
      await step('release', store.release(mine, call))
      return failures
    } finally {
      await store.close()
      library.close(client)
    }
  }

  test('the control: with all of them, every step works', async () => {
    for (const library of NEWEST_CLIENTS) assert.deepEqual([...(await lifeOf(library, await userWithout()))], [])
  })

  test('each is asked for here', () => {
    assert.deepEqual([...Object.keys(NEEDED), ...FOR_LEAVERS, ...FOR_HINTS].sort(), [...LEAST_RIGHTS].sort())
  })

  for (const [right, { fail, says }] of Object.entries(NEEDED)) {
    for (const library of NEWEST_CLIENTS) {
      test(`${library.name}: without ${right}`, async () => {
        const failures = await lifeOf(library, await userWithout(right))
        assert.deepEqual([...failures.keys()], fail === 'all' ? ['acquire'] : fail)
        for (const [step, message] of failures) assert.match(message, says, step)
      })
    }
  }

  for (const missing of FOR_LEAVERS) {
    test(`without ${missing}: told when many have left a line`, async () => {
      const client = await ONE.open({ ...(await userWithout(missing)), connect: false })
      const store = redisStore(client, { trustRestart: true })
      const waits = (owner: string) => store.acquire(plainClaim(owner, { queue: true, ttlMs: 10_000 }), call)
      try {
        await waits('holder')
        await waits('patient')
        const leaving = async () => {
          for (let i = 0; i < 200; i++) {
            await waits(`leaver${i}`)
            await store.release(plainClaim(`leaver${i}`), call)
          }
        }
        await assert.rejects(leaving(), {
          message: new RegExp(`its user may not run ${missing.slice(1).toUpperCase()};`),
        })
      } finally {
        await store.close()
        ONE.close(client)
      }
    })
  }

  for (const missing of [...FOR_HINTS.map((right) => [right]), FOR_HINTS]) {
    test(`without ${missing.join(' ')}: all works, and waiting is by polling at worst`, async () => {
      const user = await userWithout(...missing)
      assert.deepEqual([...(await lifeOf(ONE, user))], [])
      const client = await ONE.open({ ...user, connect: false })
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
        ONE.close(client)
      }
    })
  }

  test('a right that is taken away while a lease is held: at risk, not lost, and well when it is given back', async () => {
    const user = await userWithout()
    const client = await ONE.open({ ...user, connect: false })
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
      assert.match(risks[0] ?? '', /its user may not run PEXPIRE/)
      await server.send('ACL', 'SETUSER', user.username, 'off')
      await server.send('CLIENT', 'KILL', 'USER', user.username)
      await assert.rejects(leases.acquire('other', { waitMs: 0 }), (error) => error instanceof StoreUnavailableError)
      assert.ok(lease.held)
      await server.send('ACL', 'SETUSER', user.username, 'on', '+pexpire')
      // For a moment, calls share the last failure.
      await new Promise((resolve) => setTimeout(resolve, 50))
      await lease.renew()
      assert.ok(lease.held)
      assert.equal(await lease.release(), 'released')
    } finally {
      await leases.close()
      ONE.close(client)
    }
  })
})
