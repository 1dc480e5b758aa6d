/** A server that has lost the permits reports all of them as free. That must not let a caller exceed the limit. */
import assert from 'node:assert/strict'
import { describe, type TestContext, test } from 'node:test'
import { Redis } from 'ioredis'
import { openPool } from '../support/postgres/table.js'
import { pair, untilSynced } from '../support/redis/promotion.js'
import { establishedRedis } from '../support/servers/redis.js'
import { postgresPair } from '../support/servers/table-pairs.js'
import { current, previous, type Version } from './versions.js'

const LIMIT = 12

async function redisStore(t: TestContext, version: Version, port: number) {
  const template = new Redis({ host: '127.0.0.1', port, lazyConnect: true })
  const store = (await version.load('./redis')).redisStore(template)
  t.after(() => store.close())
  return store
}

/** Each has a store from before the fault, and one from after it. */
const FAULTS = {
  async 'a restart of Redis without its data'(t: TestContext) {
    const server = await establishedRedis()
    t.after(() => server.end())
    const open = (version: Version) => redisStore(t, version, server.port)
    return { before: open, after: open, fail: () => server.kill().then(() => server.start({ empty: true })) }
  },
  async 'the promotion of a lagging Redis replica'(t: TestContext) {
    const { old, next, promote } = await pair(t)
    await untilSynced(next.server, old.server)
    await promote()
    return {
      before: (version: Version) => redisStore(t, version, old.server.port),
      after: (version: Version) => redisStore(t, version, next.server.port),
      fail: () => old.server.kill(),
    }
  },
  async 'the promotion of a lagging PostgreSQL standby'(t: TestContext) {
    const { server, standby, cutOff, failOver } = await postgresPair(t)
    await cutOff()
    const on = (host) => async (version: Version) =>
      (await version.load('./postgres')).postgresTableStore(openPool(host, { database: 'shop' }))
    return { before: on(server), after: on(standby), fail: failOver }
  },
}

describe('lost permits', { concurrency: true }, () => {
  for (const [name, prepare] of Object.entries(FAULTS))
    test(`after ${name}, neither version gets a permit while the old holders may be working`, async (t) => {
      const { before, after, fail } = await prepare(t)
      const clients = []
      t.after(() => Promise.allSettled(clients.map((leases) => leases.close())))
      const semaphoreOn = async (open, version: Version) => {
        const { createLeases } = await version.load('.')
        const leases = createLeases(await open(version), { ttlMs: 30_000, callTimeoutMs: 3_000, onWarning() {} })
        clients.push(leases)
        return leases.semaphore('k', { limit: LIMIT })
      }
      const versions = [previous, current, current]
      for (const version of versions) await (await semaphoreOn(before, version)).acquireMany(LIMIT / versions.length)
      assert.equal(await (await semaphoreOn(before, current)).tryAcquire(), null)
      await fail()
      const probe = await (await after(current)).inspect({ namespace: 'default', name: 'k' }, { signal: t.signal })
      assert.equal(probe, null, 'the server has kept the permits')
      for (const version of [current, previous]) {
        const semaphore = await semaphoreOn(after, version)
        // A caller waits out a promotion, and is refused during the grace period after a restart.
        const attempt = semaphore.acquire({ waitMs: 300, signal: AbortSignal.timeout(1_500) })
        await assert.rejects(attempt, ({ code, name }) => code === 'ERR_LEASE_NOT_READY' || name === 'TimeoutError')
      }
    })
})
