/** Clients that list one of three sentinels. To the remaining servers, paused ones look like a partition. */
import assert from 'node:assert/strict'
import { after, type TestContext, test } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import { MASTER, sentinelSet } from '../../../lab/torture/servers/redis-sentinel.js'
import { createLeases, type Lease } from '../../../src/index.js'
import { redisStore } from '../../../src/stores/redis.js'
import { tcpProxy } from '../../../src/verification/faults/index.js'
import { checkDistantLoad } from '../../support/checks/liveness-checks.js'
import { plainClaim } from '../../support/core/claims.js'
import { acquireSoon } from '../../support/redis/context.js'
import { SENTINEL_CLIENTS, type SentinelLibrary } from '../../support/servers/redis-sentinel-clients.js'
import { until } from '../../support/waiting/until.js'

// No sentinel declares a peer down during these tests.
const set = await sentinelSet({ downAfterMs: 120_000 })
after(() => set.end())
const [listed = assert.fail('no sentinel'), ...unlisted] = set.sentinels
const [master = assert.fail('no master'), ...replicas] = set.servers
const NEWEST = SENTINEL_CLIENTS.filter(({ name }) => name.endsWith('6'))
const [IOREDIS = assert.fail('no client')] = NEWEST
const call = { signal: new AbortController().signal }
const local = (port: number) => ({ host: '127.0.0.1', port })
const REFUSED = { code: 'ERR_LEASE_UNAVAILABLE', message: /fewer than half of the sentinels are in contact \(1 of 3\)/ }

function open(t: TestContext, library: SentinelLibrary, ports = [listed.port]) {
  const client = library.open({ sentinels: ports.map(local) })
  const store = redisStore(client, { trustRestart: true })
  const warnings: string[] = []
  const leases = createLeases(store, {
    namespace: 'app',
    ttlMs: 30_000,
    onWarning: ({ code }) => void warnings.push(code),
  })
  t.after(async () => {
    await leases.close().catch(() => {})
    library.close(client)
  })
  return { store, leases, warnings }
}

/** Pauses servers, and resolves when the listed sentinel has not heard from them for two seconds. */
async function silence(t: TestContext, servers: readonly { port: number; pause(): void; resume(): void }[]) {
  const resume = () => {
    for (const each of servers) each.resume()
  }
  t.after(resume)
  for (const each of servers) each.pause()
  await until('the sentinel misses them', async () => {
    const lists = await Promise.all(['SENTINELS', 'REPLICAS'].map((each) => listed.send('SENTINEL', each, MASTER)))
    const entries = lists.flat() as string[][]
    const field = (entry: string[], name: string) => Number(entry[entry.indexOf(name) + 1])
    return servers.every(({ port }) =>
      entries.some((entry) => field(entry, 'port') === port && field(entry, 'last-ok-ping-reply') > 2_000),
    )
  })
  return resume
}

test('a master that is cut off with the listed sentinel stops granting and renewing', async (t) => {
  const held: Lease[] = []
  t.after(() => Promise.allSettled(held.map((lease) => lease.release())))
  const clients = SENTINEL_CLIENTS.map((library) => open(t, library))
  held.push(...(await Promise.all(clients.map(({ leases }, i) => acquireSoon(leases, `held ${i}`)))))
  const resume = await silence(t, [...unlisted, ...replicas])
  const started = [...NEWEST.map((library) => open(t, library)), open(t, IOREDIS, [listed.port, listed.port])]
  const repeated = open(
    t,
    IOREDIS,
    [listed, ...set.sentinels].map(({ port }) => port),
  )
  await Promise.all([
    assert.rejects(repeated.leases.tryAcquire('repeated'), /fewer than half of the sentinels reported it/),
    ...held.map((lease) => assert.rejects(lease.renew())),
    ...[...clients, ...started].map(({ leases }, i) => assert.rejects(leases.tryAcquire(`new ${i}`), REFUSED)),
  ])
  resume()
  for (const { leases } of [...clients, ...started]) await (await acquireSoon(leases, 'healed')).release()
})

test('a sentinel that is listed under two addresses has one vote', async (t) => {
  const alias = await tcpProxy({ port: listed.port })
  const ports = [alias, ...set.sentinels].map(({ port }) => port)
  const held: Lease[] = []
  t.after(() => Promise.allSettled(held.map((lease) => lease.release())))
  const clients = [...SENTINEL_CLIENTS.map((library) => open(t, library, ports)), open(t, IOREDIS, ports.slice(0, 3))]
  t.after(() => alias.close())
  held.push(...(await Promise.all(clients.map(({ leases }, i) => acquireSoon(leases, `alias ${i}`)))))
  const resume = await silence(t, [...unlisted, ...replicas])
  await Promise.all([
    ...held.map((lease) => assert.rejects(lease.renew())),
    ...clients.map(({ leases }, i) =>
      assert.rejects(
        leases.tryRun(`cut off ${i}`, () => {}),
        { code: REFUSED.code },
      ),
    ),
  ])
  resume()
  for (const { leases } of clients) await (await acquireSoon(leases, 'healed')).release()
})

test('the documented permissions are enough, and a user who may not ask for IDs keeps working', async (t) => {
  const allow = (...rules: string[]) =>
    Promise.all(set.sentinels.map((each) => each.send('ACL', 'SETUSER', 'default', ...rules)))
  t.after(() => allow('+@all'))
  const needed = ['get-master-addr-by-name', 'master', 'sentinels', 'replicas'].map((name) => `+sentinel|${name}`)
  for (const rule of ['+sentinel|myid', '-sentinel|myid']) {
    await allow('-@all', '+acl', '+ping', '+publish', ...needed, rule)
    for (const library of SENTINEL_CLIENTS) {
      const { leases, warnings } = open(
        t,
        library,
        set.sentinels.map(({ port }) => port),
      )
      await (await acquireSoon(leases, 'permitted')).release()
      assert.deepEqual(warnings, [])
    }
  }
})

test('a sentinel is enough while it is in contact with another sentinel, or with every replica', async (t) => {
  for (const lost of [[...unlisted.slice(1), ...replicas], unlisted]) {
    const resume = await silence(t, lost)
    for (const library of NEWEST) {
      const { leases, warnings } = open(t, library)
      await (await acquireSoon(leases, 'enough')).release()
      assert.deepEqual(warnings, [])
    }
    resume()
  }
})

test('a distant client that reaches only one sentinel keeps up with steady load', async (t) => {
  const proxies = await Promise.all([listed, master].map(({ port }) => tcpProxy({ port })))
  t.after(() => Promise.all(proxies.map((each) => each.close())))
  const [sentinel, server] = proxies.map(({ port }) => local(port))
  const client = IOREDIS.open({ sentinels: [sentinel ?? assert.fail()], map: () => server })
  t.after(() => IOREDIS.close(client))
  for (const proxy of proxies) proxy.delay(30)
  await checkDistantLoad(t, proxies[0] ?? assert.fail(), () => redisStore(client, { trustRestart: true }))
})

test('a user who may not list the sentinels keeps working, with a warning', async (t) => {
  await listed.send('ACL', 'SETUSER', 'default', '-sentinel|sentinels', '-sentinel|replicas')
  t.after(() => listed.send('ACL', 'SETUSER', 'default', '+@all'))
  for (const library of NEWEST) {
    const { store, leases, warnings } = open(t, library)
    await (await acquireSoon(leases, 'restricted')).release()
    assert.deepEqual(warnings, ['HOLDFAST_REDIS_SENTINEL_MINORITY'])
    const { findings } = await store.probe(call)
    assert.ok(findings.some(({ level, message }) => level === 'warning' && /only 1 of 3 .* two holders/.test(message)))
  }
  const ports = set.sentinels.map(({ port }) => port)
  const complete = open(t, IOREDIS, ports)
  await (await acquireSoon(complete.leases, 'restricted')).release()
  assert.deepEqual(complete.warnings, [])
})

test('entries of sentinels that no longer exist do not stop the store', async (t) => {
  for (let i = 2; i < 6; i++) {
    const gone = await tcpProxy({ port: listed.port })
    t.after(() => gone.close())
    gone.refuse()
    const hello = ['127.0.0.1', gone.port, `${i}`.repeat(40), 0, MASTER, '127.0.0.1', master.port, 0]
    await master.send('PUBLISH', '__sentinel__:hello', hello.join())
  }
  await until('they are known', async () => (await listed.master()).get('num-other-sentinels') === '6')
  for (const ports of [[listed.port], set.sentinels.map(({ port }) => port)]) {
    const { leases, warnings } = open(t, IOREDIS, ports)
    await (await acquireSoon(leases, 'stale')).release()
    assert.deepEqual(warnings, [])
  }
})

// This test comes last, because it leaves the sentinels with another master.
test('a grant fails if the sentinels name another master while it is under way', async (t) => {
  const { store } = open(
    t,
    IOREDIS,
    set.sentinels.map(({ port }) => port),
  )
  const claim = plainClaim('overtaken', { ttlMs: 30_000 })
  assert.equal((await store.acquire(claim, call)).kind, 'granted')
  await master.send('CLIENT', 'PAUSE', 20_000, 'WRITE')
  const refused = assert.rejects(store.acquire(claim, call), { effect: 'unknown', message: /the master changed/ })
  await until('the request has arrived', async () =>
    /flags=b .* cmd=evalsha/.test(`${await master.send('CLIENT', 'LIST')}`),
  )
  // This is how the leader of a failover announces its result. The old master does not hear of it.
  const [leader, next] = [unlisted[0], replicas[0]]
  const hello = ['127.0.0.1', leader.port, await leader.send('SENTINEL', 'MYID'), 1, MASTER, '127.0.0.1', next.port, 1]
  for (const each of set.sentinels) await each.send('PUBLISH', '__sentinel__:hello', hello.join())
  // A confirmation from before the failover counts for one second.
  await sleep(1_000)
  await master.send('CLIENT', 'UNPAUSE')
  await refused
})
