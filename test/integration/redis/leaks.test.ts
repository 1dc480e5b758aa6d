/** Resource leaks on the server and in the client process. */

import assert from 'node:assert/strict'
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { describe, test } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import { fileURLToPath } from 'node:url'
import { isDeepStrictEqual } from 'node:util'
import { createLeases, type Store } from '../../../src/index.js'
import { firstOutput, runChild } from '../../support/processes/child.js'
import { acquireSoon, redisContext } from '../../support/redis/context.js'
import { now, redisFixture, SHORT_TTL, untilQueued } from '../../support/redis/fixture.js'
import { countKeys, findLeaks, measureGrowth } from '../../support/redis/memory.js'
import type { RedisServer } from '../../support/servers/redis.js'
import { CLIENTS, type ClientLibrary, NEWEST_CLIENTS } from '../../support/servers/redis-clients.js'
import { until } from '../../support/waiting/until.js'

const LEAKS = new URL('../../support/children/leaks.js', import.meta.url)
const ABANDONS = fileURLToPath(new URL('../../support/children/redis-abandons.js', import.meta.url))

test('B087 B091: acquiring and releasing 10,000 keys does not grow server memory', async (t) => {
  const redis = await redisContext(t)
  const keys = 10_000
  const growth = await measureGrowth(redis.server, await redis.store(), keys)
  assert.deepEqual(findLeaks(growth, keys), [])
  assert.equal(growth.after.keys, 1, 'only the fence counter remains')
})

test('B087: control: the memory check detects a leak', async (t) => {
  const redis = await redisContext(t)
  const store = await redis.store()
  const connection = await redis.server.connection()
  redis.atEnd(() => connection.close())
  let n = 0
  const leakingStore: Store = {
    ...store,
    name: store.name,
    traits: store.traits,
    acquire: (claim, call) => store.acquire(claim, call),
    renew: (held, call) => store.renew(held, call),
    inspect: (key, call) => store.inspect(key, call),
    watch: (ref, onHint, call) => store.watch?.(ref, onHint, call) as never,
    probe: (call) => store.probe(call),
    close: () => store.close(),
    async release(ref, call) {
      if (n++ % 100 === 0) await connection.send('SETBIT', 'remembered', 8_000 * n, 1)
      return store.release(ref, call)
    },
  }
  const found = findLeaks(await measureGrowth(redis.server, leakingStore, 3000), 3000)
  assert.ok(
    found.some((each) => /usedBytes grew/.test(each)),
    `${found}`,
  )
})

test('B087 B169: repeated use does not leak heap, listeners, handles or files', async (t) => {
  const { server } = await redisContext(t)
  const load = { cycles: 1000, lost: 100, keys: 1000, refused: 500 }
  const ended = await runChild(LEAKS, ['redis', JSON.stringify(load), `${server.port}`], { flags: ['--expose-gc'] })
  assert.deepEqual([ended.code, ended.stderr], [0, ''])
  assert.deepEqual(JSON.parse(ended.stdout), [])
})

test("B091: only the fence counter remains after a killed holder's leases expire", async (t) => {
  const redis = await redisContext(t)
  const ttlMs = 3000
  const child = spawn(process.execPath, [ABANDONS, `${redis.server.port}`, `${ttlMs}`, '500'], {
    stdio: ['ignore', 'pipe', 'inherit'],
  })
  await firstOutput(child)
  child.kill('SIGKILL')
  await once(child, 'exit')
  const killedAt = now()
  const leases = await redis.leases()
  for (let n = 0; n < 500; n += 100)
    await Promise.all(
      Array.from({ length: 100 }, async (_, i) => {
        const lease = await leases.acquire(`released ${n + i}`)
        await lease.release()
      }),
    )
  // An expired key is free immediately, but Redis reclaims its memory gradually.
  await sleep(Math.max(0, killedAt + ttlMs + 50 - now()))
  assert.equal(await redis.server.send('EXISTS', 'holdfast:lease:default:abandoned 1'), 0)
  await until('only the counter is left', async () => (await countKeys(redis.server)) === 1)
})

/** Counts the server's connections and subscribed channels. */
async function countClients(server: RedisServer): Promise<{ connections: number; channels: number }> {
  const clients = `${await server.send('CLIENT', 'LIST')}`.trim().split('\n').length
  return { connections: clients, channels: ((await server.send('PUBSUB', 'CHANNELS')) as unknown[]).length }
}

for (const library of NEWEST_CLIENTS) {
  test(`B169: ${library.name}: failed attempts and waits do not leak connections or channels`, async (t) => {
    const redis = await redisContext(t)
    const idle = await countClients(redis.server)
    const leases = await redis.leases({ library })
    const others = await redis.leases({ library })
    const held = await Promise.all(Array.from({ length: 300 }, (_, n) => others.acquire(`k ${n}`)))
    const wait = (n: number) =>
      leases.acquire(`k ${n}`, { waitMs: 2_000 }).then(
        () => assert.fail('it is held'),
        (error) => assert.equal(error.code, 'ERR_LEASE_HELD', error.message),
      )
    await wait(0)
    await until('the waiter has subscribed', async () => (await countClients(redis.server)).channels > 0)
    const before = await countClients(redis.server)
    for (let n = 0; n < 1000; n += 50)
      assert.ok(
        (await Promise.all(Array.from({ length: 50 }, () => leases.tryAcquire('k 1')))).every((l) => l === null),
      )
    await Promise.all(held.map((_, n) => wait(n)))
    // Up to 64 idle channels stay subscribed, with no time limit.
    await until(
      'the other channels are unsubscribed',
      async () => (await countClients(redis.server)).channels <= before.channels + 64,
    )
    const after = await countClients(redis.server)
    assert.ok(after.connections <= idle.connections + 4, `${after.connections} connections; two per store at most`)
    assert.ok(after.channels <= before.channels + 64, `${after.channels} channels`)
    await Promise.all(held.map((lease) => lease.release()))
    await Promise.all([leases.close(), others.close()])
    // The server notices closed connections after a delay.
    await until("the stores' connections are closed", async () =>
      isDeepStrictEqual(await countClients(redis.server), idle),
    )
  })
}

describe('outages', { concurrency: true }, () => {
  for (const how of ['unresponsive', 'refusing'] as const) {
    test(`B102: requests and connections stay bounded during a long outage (${how})`, async (t) => {
      const redis = await redisContext(t)
      const fixture = await redisFixture(
        redis.server,
        CLIENTS[how === 'unresponsive' ? 1 : 3] as ClientLibrary,
        SHORT_TTL,
      )
      redis.atEnd(() => fixture.end())
      const others = await redis.leases({}, { ttlMs: 30_000 })
      const warned = []
      const onWarning = (warning) => warned.push(warning)
      process.on('warning', onWarning)
      const signal = new AbortController().signal
      const theirs = await Promise.all(Array.from({ length: 50 }, (_, n) => others.acquire(`theirs ${n}`)))
      const ours = await Promise.all(Array.from({ length: 50 }, (_, n) => fixture.leases.acquire(`ours ${n}`)))
      const waiting = theirs.map(({ key }) => fixture.leases.acquire(key, { signal }).catch((error) => error))
      await untilQueued(others, 'theirs 49')
      const before = { at: now(), sent: fixture.proxy.counts }
      if (how === 'unresponsive') fixture.proxy.hole()
      else {
        fixture.proxy.refuse()
        fixture.proxy.cut()
      }
      await sleep(4000)
      const sent = fixture.proxy.counts
      const connections = sent.connections - before.sent.connections
      // A stalled connection attempt is repeated every 400 ms, and a refused one after a short pause.
      assert.ok(
        connections < (now() - before.at) / { unresponsive: 100, refusing: 15 }[how],
        `${connections} connections`,
      )
      assert.ok(sent.lostRequestBytes < 1e6, `${sent.lostRequestBytes} bytes were sent during the outage`)
      fixture.proxy.heal()
      const lease = await acquireSoon(fixture.leases, 'new')
      await lease.release()
      await Promise.all([...ours, ...theirs].map((each) => each.release()))
      for (const each of await Promise.all(waiting)) await each.release?.()
      process.off('warning', onWarning)
      assert.deepEqual(
        warned.filter(({ code }) => code !== 'HOLDFAST_STORE_FAILING'),
        [],
      )
      const ofThisStore = warned.filter(({ message }) => message.includes(`:${fixture.proxy.port} `))
      // All waiters share one warning a minute, and the outage can fall into two minutes.
      assert.ok(ofThisStore.length <= 2, `the waiters warned ${ofThisStore.length} times`)
    })
  }
})

test('B040 B168: a lease key has an expiry time in every state', async (t) => {
  const redis = await redisContext(t)
  const { store } = await redis.contender()
  const leases = createLeases(store, { ttlMs: 20_000, lockDelayMs: 5_000 })
  redis.atEnd(() => leases.close())
  const left = async () => Number(await redis.server.send('PTTL', 'holdfast:lease:default:k'))
  const between = async (description: string, least: number, most: number) => {
    const ms = await left()
    assert.ok(ms > least && ms <= most, `${description}: ${ms} ms`)
  }
  const lease = await leases.acquire('k', { heartbeat: false, label: 'x'.repeat(100) })
  await between('acquired', 20_000, 25_000)
  await redis.server.send('PEXPIRE', 'holdfast:lease:default:k', 10_000)
  await lease.renew()
  await between('renewed', 20_000, 25_000)
  await leases.revoke('k')
  await between('revoked', 15_000, 25_000)
  await assert.rejects(lease.renew(), { reason: 'revoked' })
  await lease.release()
  assert.ok((await left()) !== -1, 'released')
  await redis.server.send('DEL', 'holdfast:lease:default:k')
  const brief = await leases.acquire('k', { minHoldMs: 2_500 })
  await brief.release()
  await between('kept', 0, 2_500)
  await until('the key has expired', async () => (await left()) === -2)
  assert.equal(await redis.server.send('PTTL', 'holdfast:fence'), -1)
  assert.equal(await countKeys(redis.server), 1, 'only the fence counter has no expiry')
})
