/** Timeouts and clock comparisons follow the members' distances. */
import assert from 'node:assert/strict'
import type { VirtualEnvironment } from '../../../lab/simulation/index.js'
import { type Store, sleep } from '../../../src/index.js'
import { cluster, KEYS } from './cluster.js'
import { call } from './fixture.js'
import { virtualTest } from './virtual-test.js'

/** Delays the requests of a member's first `ms`, as opening a connection does. */
function connectingFor({ clock }: VirtualEnvironment, member: Store, ms: number): Store {
  let connected: Promise<unknown> | undefined
  return {
    ...member,
    async probe(options) {
      connected ??= sleep(clock, ms)
      await connected
      // A probe takes the server longer than other requests.
      return member.probe(options).finally(() => sleep(clock, 5))
    },
  }
}

virtualTest('a slow first probe is not mistaken for clock skew', async (environment) => {
  const { leases } = cluster(environment).client([0, 600, 600], { ttlMs: 30_000 }, (member, index) =>
    connectingFor(environment, member, [0, 1_800, 60_000][index] ?? 0),
  )
  const calls = Array.from({ length: 40 }, async (_, number) => {
    await sleep(environment.clock, number * 100)
    return (await leases.tryRun(`${number}`, () => {})).ran
  })
  assert.deepEqual(new Set(await Promise.all(calls)), new Set([true]))
})

virtualTest('a distant member whose clock is wrong loses its vote after a slow first probe', async (environment) => {
  const { servers, client } = cluster(environment)
  servers[2].environment.clock.stepWall(-800)
  const { leases, store } = client([200, 200, 200], {}, (member) => connectingFor(environment, member, 800))
  await leases.inspect('k')
  // The first probe is too slow to show the skew, so another follows it.
  await sleep(environment.clock, 600)
  servers[0].crash()
  await assert.rejects(leases.tryAcquire('k'), /c: its clock is 0\.6 s behind/)
  assert.equal((await store.probe(call)).findings.filter(({ message }) => /its clock/.test(message)).length, 1)
})

virtualTest('the first call after a suspension succeeds while a member is down', async (environment) => {
  const { servers, client } = cluster(environment)
  const { leases, machine } = client([2, 30, 2])
  await leases.inspect('k')
  servers[2].crash()
  await sleep(environment.clock, 10_000)
  // Every wall clock advances while the monotonic clock stands still.
  for (const { clock } of [machine, ...servers.map((server) => server.environment)]) clock.stepWall(60_000)
  for (const key of KEYS) assert.ok(await leases.tryAcquire(key), key)
})

virtualTest('a wait with a short TTL outlasts slow connections', async (environment) => {
  const { leases } = cluster(environment).client([200, 200, 200], { ttlMs: 3_000 }, (member) =>
    connectingFor(environment, member, 800),
  )
  await leases.run('k', { waitMs: 10_000 }, (lease) => lease.assertHeld())
})

virtualTest('members that need three round trips of 200 ms grant a lease of five seconds', async (environment) => {
  const { leases } = cluster(environment).client([200, 200, 200], { ttlMs: 5_000 }, (member) => ({
    ...member,
    acquire: (claim, options) => sleep(environment.clock, 400).then(() => member.acquire(claim, options)),
  }))
  await leases.inspect('k')
  for (const key of KEYS) assert.ok((await leases.tryRun(key, () => {})).ran, key)
})

virtualTest('a lease takes two round trips to the nearest majority', async (environment) => {
  const { client, timed } = cluster(environment)
  for (const [roundTrips, expectedMs] of [
    [[200, 200, 200], 400],
    [[1, 80, 80], 160],
    [[1, 1, 200], 2],
  ] as const) {
    const { leases } = client(roundTrips)
    await leases.inspect('k')
    await sleep(environment.clock, 300)
    for (const key of KEYS) {
      const { ms } = await timed(leases.run(`${roundTrips} ${key}`, () => {}))
      assert.ok(ms < expectedMs + 1, `${ms} ms at ${roundTrips}`)
    }
  }
})

virtualTest(
  'a silent member gets a bounded number of requests, and votes again when it is back',
  async (environment) => {
    const { servers, client } = cluster(environment)
    let requests = 0
    const { leases, links } = client([1, 1, 1], {}, (member, index) => ({
      ...member,
      acquire(claim, options) {
        if (index === 0) requests++
        return member.acquire(claim, options)
      },
    }))
    await leases.inspect('k')
    links[0].cut('both', true)
    for (let number = 0; number < 1_000; number++) await leases.run(`${number}`, () => {})
    assert.ok(requests <= 512, `${requests} requests`)
    links[0].cut('both', false)
    for (const key of KEYS) await leases.run(key, () => sleep(environment.clock, 150))
    servers[1].crash()
    assert.ok(await leases.tryAcquire('k'))
  },
)

virtualTest('a member whose first probe was lost is probed again', async (environment) => {
  const { servers, client } = cluster(environment)
  const { leases, links } = client([2, 2, 2])
  links[0].cut('both', true)
  await leases.inspect('k')
  links[0].cut('both', false)
  servers[1].crash()
  await sleep(environment.clock, 1_000)
  assert.ok(await leases.tryAcquire('k'))
})

virtualTest('the first lease takes one round trip more than later ones, to probe the members', async (environment) => {
  const { client, timed } = cluster(environment)
  const { leases } = client([100, 100, 100])
  const roundTrips = async (key: string) => Math.floor((await timed(leases.run(key, () => {}))).ms / 100)
  assert.deepEqual([await roundTrips('first'), await roundTrips('second')], [3, 2])
})
