/** Work gets done on real members that are 60 ms away, and an outage is never mistaken for a held key. */
import assert from 'node:assert/strict'
import { describe, test } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import { cliFixture } from '../../support/cli/fixture.js'
import { establishedServers, type RedisQuorum, redisQuorum } from '../../support/redis/quorum.js'

const cli = cliFixture()
/** Enough keys for every member to be an arbiter. */
const KEYS = Array.from({ length: 12 }, (_, number) => `key ${number}`)

/** The proxies run in this process, so a pause on a busy machine delays every reply. */
const PATIENT = { callTimeoutMs: 10_000 }

/** Opens links of 60 ms. Requests reach the `nearest` member first, so that two clients can split the vote. */
async function distantPorts(quorum: RedisQuorum, nearest: number) {
  const proxies = await quorum.proxies()
  for (const [index, proxy] of proxies.entries())
    proxy.delay(index === nearest ? { requests: 5, replies: 55 } : { requests: 55, replies: 5 })
  return {
    ports: proxies.map(({ port }) => port),
    quorum: { memberTimeoutMs: 4_000 },
    redis: { connectTimeoutMs: 20_000 },
  }
}

describe('members at a round trip of 60 ms', { concurrency: true }, () => {
  for (const down of [0, 1, 2]) {
    test(`member ${down} is down: replicas from before and after run every slot, call and turn`, async (t) => {
      const quorum = await redisQuorum(t, establishedServers(3))
      const before = await quorum.connected(PATIENT, await distantPorts(quorum, (down + 1) % 3))
      await quorum.servers[down]?.kill()
      const replicas = [before, await quorum.leases(PATIENT, await distantPorts(quorum, (down + 2) % 3))]
      await Promise.all(replicas.map((leases, i) => leases.run(`warm ${i}`, { waitMs: 20_000 }, () => {})))
      const turns = replicas.map(async (leases) => {
        for (let turn = 0; turn < 3; turn++) await leases.run('shared', { waitMs: 20_000 }, () => sleep(50))
      })
      const ticks = KEYS.map(async (key, number) => {
        await sleep(number * 100)
        const slots = await Promise.all(replicas.map((leases) => leases.once(key, { slot: 'a' }, () => {})))
        const calls = await Promise.all(replicas.map((leases, i) => leases.tryRun(`${key} of ${i}`, () => {})))
        assert.deepEqual([slots.filter(({ ran }) => ran).length, calls.every(({ ran }) => ran)], [1, true], key)
      })
      await Promise.all([...turns, ...ticks])
    })
  }

  for (const labels of ['own', 'shared']) {
    test(`${labels} labels: one of two replicas gets a free key although a third never uses its vote`, async (t) => {
      const quorum = await redisQuorum(t, establishedServers(3))
      const label = (own: string) => (labels === 'own' ? own : 'shared')
      const third = await quorum.leases(
        { waitForStore: true, label: label('third') },
        { ports: [quorum.servers[0].port], quorum: { allowFewer: true } },
      )
      const replicas = await Promise.all(
        [1, 2].map(async (i) =>
          quorum.connected({ ...PATIENT, label: label(`replica ${i}`) }, await distantPorts(quorum, i)),
        ),
      )
      const races = KEYS.map(async (key, number) => {
        await sleep(number * 100)
        await quorum.held(third, key, { heartbeat: false })
        const winners = (await Promise.all(replicas.map((leases) => leases.tryAcquire(key)))).filter(Boolean)
        await Promise.all(winners.map((lease) => lease.release()))
        return winners.length
      })
      assert.deepEqual(new Set(await Promise.all(races)), new Set([1]))
    })
  }

  test('a member is down: waiters and callers that do not wait all get a busy key', async (t) => {
    const quorum = await redisQuorum(t, establishedServers(3))
    const replicas = await Promise.all(
      [0, 1, 0, 1].map(async (i) => quorum.connected(PATIENT, await distantPorts(quorum, i))),
    )
    await quorum.servers[2]?.kill()
    const runs = replicas.map(() => 0)
    const endsAt = performance.now() + 60_000
    const loops = replicas.map(async (leases, i) => {
      const work = () => runs[i]++
      // Each stops after three turns, because a queue that is never empty keeps the others out.
      while (runs[i] < 3 && performance.now() < endsAt)
        await (i < 2 ? leases.run('k', { waitMs: 60_000 }, work) : leases.tryRun('k', work))
    })
    await Promise.all(loops)
    assert.deepEqual(runs, [3, 3, 3, 3])
  })

  test('a bare majority with one member down is held, and with two down the quorum is unavailable', async (t) => {
    const quorum = await redisQuorum(t, establishedServers(3))
    const [first, , third] = quorum.servers
    await first?.kill()
    const holder = await quorum.leases({ waitForStore: true })
    for (const key of KEYS) await quorum.held(holder, key, { heartbeat: false })
    await first?.start()
    const others = await Promise.all([0, 1].map(async (i) => quorum.connected(PATIENT, await distantPorts(quorum, i))))
    await third?.kill()
    assert.deepEqual(new Set(await Promise.all(KEYS.map((key) => others[0]?.tryAcquire(key)))), new Set([null]))
    await first?.kill()
    const calls = KEYS.flatMap((key) => others.map((leases) => leases.once(`free ${key}`, { slot: 'a' }, () => {})))
    await Promise.all(calls.map((call) => assert.rejects(call, { code: 'ERR_LEASE_UNAVAILABLE' })))
  })

  test('-E 0 does not hide an outage when the last member has granted the key', async (t) => {
    const quorum = await redisQuorum(t, establishedServers(3))
    const ports = quorum.servers.map(({ port }) => port)
    const rival = await quorum.leases(
      { waitForStore: true },
      { ports: ports.slice(0, 1), quorum: { allowFewer: true } },
    )
    await quorum.held(rival, 'k')
    await Promise.all(quorum.servers.slice(1).map((server) => server.kill()))
    const stores = ports.flatMap((port) => ['--store', `redis://127.0.0.1:${port}`])
    const { code, stderr } = await cli.run(['run', '-n', '-E', '0', ...stores, 'k', '--', 'true'])
    assert.equal(code, 69, stderr)
    assert.match(stderr, /no majority/)
  })
})
