/** Checks of the wait after a promotion. They change the record's time instead of waiting. */
import assert from 'node:assert/strict'
import { describe, type TestContext, test } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import { DURABLE_ARGS } from '../../../lab/torture/servers/redis.js'
import type { AcquireOutcome, Claim, Store } from '../../../src/store.js'
import { newClaim, newKey } from '../checks/grant-routes.js'
import { hold } from '../core/claims.js'
import { establishedRedis, type RedisServer, type RedisServerOptions, redisServer } from '../servers/redis.js'
import { until } from '../waiting/until.js'
import { RedisContext } from './context.js'

export const RECORD = 'holdfast:promotion'
export const LONGEST = 'holdfast:wait'
export const CHECKED = { store: { trustRestart: false } }
export const call = { signal: new AbortController().signal }
export const ask = (store: Store, terms: Partial<Claim> = {}) =>
  store.acquire(newClaim(newKey(), { ttlMs: 30_000, ...terms }), call)

/** Outlasts the time for which a connection relies on its latest check. */
export const untilRecheck = () => sleep(120)

export function assertWaits(outcome: AcquireOutcome, atMostMs = 31_000): number {
  assert.ok(outcome.kind === 'not-ready', `a free key was ${outcome.kind}`)
  assert.match(outcome.why, /was promoted/)
  assert.equal(outcome.waitOut, true)
  assert.ok(outcome.retryAfterMs <= atMostMs, `${outcome.retryAfterMs} ms are left`)
  return outcome.retryAfterMs
}

/** Makes the record say that the promotion was noticed `ms` earlier. */
export async function backdate(server: RedisServer, ms: number, key = RECORD): Promise<void> {
  const [, since, id] = `${await server.send('GET', key)}`.split(' ')
  await server.send('SET', key, `hf1 ${Number(since) - ms} ${id}`)
}

export async function follow(replica: RedisServer, master: RedisServer): Promise<void> {
  await master.send('CONFIG', 'SET', 'repl-diskless-sync-delay', 0)
  await replica.send('REPLICAOF', '127.0.0.1', master.port)
  await untilSynced(replica, master)
}

export async function untilSynced(replica: RedisServer, master: RedisServer): Promise<void> {
  await until('the replica has caught up', async () => {
    const mark = `${await master.send('INCR', 'mark')}`
    await master.send('WAIT', 1, 100)
    await sleep(50)
    return (await replica.send('GET', 'mark').catch(() => null)) === mark
  })
}

/** Starts a durable master and its replica, neither of which has a restart grace period. */
export async function pair(t: TestContext, options: RedisServerOptions = {}) {
  const servers = await Promise.all([establishedRedis(options), redisServer({ ...options, args: DURABLE_ARGS })])
  const [old, next] = servers.map((server) => new RedisContext(server)) as [RedisContext, RedisContext]
  t.after(() => Promise.all([old.end(), next.end()]))
  await follow(next.server, old.server)
  return { old, next, promote: () => next.server.send('REPLICAOF', 'NO', 'ONE') }
}

/** These depend on what a version of the server reports in INFO. */
export function promotionTests(name: string, options: RedisServerOptions = {}): void {
  describe(name, { concurrency: true }, () => {
    test('a promoted replica renews its leases, and grants no key that it may have missed', async (t) => {
      const { old, next, promote } = await pair(t, options)
      const [before, after] = [await old.store(CHECKED), await next.store(CHECKED)]
      const kept = await hold(before, newClaim(newKey(), { ttlMs: 30_000 }))
      await untilSynced(next.server, old.server)
      await promote()
      const { key } = await hold(before, newClaim(newKey(), { ttlMs: 30_000 }))
      assertWaits(await ask(after, { key }))
      assert.equal((await after.renew(kept, call)).kind, 'renewed')
      assert.equal((await ask(after, { key: kept.key })).kind, 'held')
      assert.equal((await after.acquire(kept, call)).kind, 'granted')
      assert.equal((await after.release(kept, call)).kind, 'released')
      assertWaits(await ask(after, { key: kept.key }))
      await backdate(next.server, 31_000)
      assert.equal((await ask(await next.store(CHECKED), { key })).kind, 'granted')
    })

    test('every caller waits for the longest TTL that the replica has heard of', async (t) => {
      const { old, next, promote } = await pair(t, options)
      const [before, after] = [await old.store(CHECKED), await next.store(CHECKED)]
      for (const ttlMs of [15_000, 20_000, 12_000, 10_000]) await hold(before, newClaim(newKey(), { ttlMs }))
      await untilSynced(next.server, old.server)
      await promote()
      const askDefault = () => ask(after, { ttlMs: 10_000 })
      assertWaits(await askDefault(), 21_000)
      // A request that is refused says nothing about the lost leases.
      assertWaits(await ask(after))
      await backdate(next.server, 11_000)
      assertWaits(await askDefault(), 10_000)
      await backdate(next.server, 10_000)
      assert.equal((await askDefault()).kind, 'granted')
      assert.equal((await ask(after, { ttlMs: 20_000 })).kind, 'granted')
    })

    test('a connection that outlives FAILOVER and the way back notices the promotion', async (t) => {
      const { old, next } = await pair(t, options)
      const store = await old.store(CHECKED)
      assert.equal((await ask(store)).kind, 'granted')
      for (const [from, to] of [
        [old.server, next.server],
        [next.server, old.server],
      ] as const) {
        await untilSynced(to, from)
        await from.send('FAILOVER')
        await until('the roles have changed', async () => /link_status:up/.test(`${await from.send('INFO')}`))
      }
      await untilRecheck()
      assertWaits(await ask(store))
    })

    test('a replica that restarted, and has not reached its master since, waits after its promotion', async (t) => {
      const { old, next, promote } = await pair(t, options)
      await until('the replica has its data on disk', async () =>
        /aof_enabled:1\s+aof_rewrite_in_progress:0\s+aof_rewrite_scheduled:0/.test(`${await next.server.send('INFO')}`),
      )
      await Promise.all([old.server.kill(), next.server.kill()])
      await next.server.start({ args: [...DURABLE_ARGS, '--replicaof', '127.0.0.1', `${old.server.port}`] })
      await promote()
      assertWaits(await ask(await next.store(CHECKED)))
    })

    test('a master does not wait after it gains a replica, or restarts from its own files', async (t) => {
      const { old } = await pair(t, options)
      const store = await old.store(CHECKED)
      assert.equal((await ask(store)).kind, 'granted')
      await old.server.stop()
      await old.server.start()
      assert.equal((await ask(await old.store(CHECKED))).kind, 'granted')
    })

    test('a restart from a snapshot, which also changes the replication ID, is no promotion', async (t) => {
      const { old, next } = await pair(t, options)
      await untilSynced(next.server, old.server)
      await old.server.send('SAVE')
      await old.server.kill()
      await old.server.start({ args: [] })
      assert.match(`${await old.server.send('INFO')}`, /master_replid2:0*[1-9a-f]/)
      const store = await old.store({ store: { trustRestart: false, maxTtlMs: 1_000 } })
      await until('the restart grace period is over', async () => {
        const outcome = await ask(store, { ttlMs: 1_000 })
        if (outcome.kind === 'not-ready') assert.doesNotMatch(outcome.why, /promoted/)
        return outcome.kind === 'granted'
      })
    })
  })
}
