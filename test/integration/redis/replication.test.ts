/** `waitReplicas` on a healthy master whose replica is slow. */
import assert from 'node:assert/strict'
import { type TestContext, test } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import type { Leases } from '../../../src/index.js'
import { observedStore } from '../../../src/stores/observed.js'
import { tcpProxy } from '../../../src/verification/faults/index.js'
import { TESTS_A_DEADLINE } from '../../support/host/stalls.js'
import { ownerAt, type RedisFixtureOptions, redisFixture } from '../../support/redis/fixture.js'
import { redisServer } from '../../support/servers/redis.js'
import { IOREDIS } from '../../support/servers/redis-clients.js'
import { until } from '../../support/waiting/until.js'

/** Starts a master, and a replica that reaches it through `link`, unless `isDirect` is set. */
async function replicatedMaster(t: TestContext, isDirect = false) {
  const master = await redisServer({ args: ['--repl-diskless-sync-delay', '0'] })
  const link = await tcpProxy({ port: master.port })
  const replica = await redisServer({ args: ['--replicaof', '127.0.0.1', `${(isDirect ? master : link).port}`] })
  const clients: { end(): Promise<void> }[] = []
  t.after(async () => {
    for (const client of clients) await client.end()
    await Promise.all([link.close(), replica.end(), master.end()])
  })
  await master.send('SET', 'ready', '1')
  await until('the replica is in sync', async () => (await replica.send('GET', 'ready')) !== null)
  await until('the replica acknowledges writes', async () => Number(await master.send('WAIT', 1, 100)) === 1)
  async function open(options: RedisFixtureOptions = {}) {
    const client = await redisFixture(master, IOREDIS, { store: { waitReplicas: 1 }, ...options })
    clients.push(client)
    await client.leases.run('warm-up', { waitMs: 20_000 }, () => {})
    return client
  }
  return { master, link, open }
}

test('a grant that the replica confirms only on the retry has one holder', async (t) => {
  const { master, link, open } = await replicatedMaster(t)
  const rival = await open()
  // WAIT fails after 1 s. By then the core has timed out, and its retry is queued behind WAIT on the same connection.
  const { leases } = await open({
    callTimeoutMs: 800,
    wrap: (store) => observedStore(store, ({ error }) => error && link.heal()),
  })
  link.hang()
  await using lease = await leases.acquire('job', { waitMs: 20_000, heartbeat: false })
  // This request follows any release that the store has sent.
  await leases.inspect('job')
  await using second = await rival.leases.tryAcquire('job')
  assert.equal(second?.fence, undefined, 'a second client acquired the key')
  assert.equal(await ownerAt(master, 'job'), lease.owner)
  assert.ok(lease.held)
})

/** Starts a call every 10 ms, each in a tick of its own, and returns the errors. */
async function runSteadily(leases: Leases, calls: number, waitMs = 0): Promise<string[]> {
  const results: Promise<string[]>[] = []
  for (let i = 0; i < calls; i++) {
    const work = leases.run(`key ${i}`, { waitMs }, () => [])
    results.push(work.catch((error) => [error.message]))
    await sleep(10)
  }
  return (await Promise.all(results)).flat()
}

// A stall of this process also stops `link`, and the replica then misses the deadline of WAIT.
for (const distant of ['master', 'replica'] as const)
  test(
    `steady work gets done if the ${distant} is 60 ms away`,
    distant === 'replica' ? TESTS_A_DEADLINE : {},
    async (t) => {
      const { link, open } = await replicatedMaster(t, distant === 'master')
      const warnings: string[] = []
      const { leases, proxy } = await open({ ttlMs: 30_000, onWarning: ({ message }) => void warnings.push(message) })
      await using leader = await leases.acquire('leader')
      ;(distant === 'master' ? proxy : link).delay(30)
      assert.deepEqual(await runSteadily(leases, 300), [])
      await leader.renew()
      assert.deepEqual(warnings, [])
    },
  )

test('work resumes after a stall of the replica, and no key stays locked', async (t) => {
  const { master, link, open } = await replicatedMaster(t)
  const { leases, events } = await open({ ttlMs: 12_000 })
  await using leader = await leases.acquire('leader')
  link.hang()
  const errors = runSteadily(leases, 200, 20_000)
  await until('an attempt fails', async () =>
    events.some((event) => event.type === 'attempt' && event.outcome === 'unavailable'),
  )
  link.heal()
  assert.deepEqual(await errors, [])
  await leader.renew()
  const isClean = async () => `${await master.send('KEYS', 'holdfast:lease:*')}` === 'holdfast:lease:default:leader'
  await until('late grants are released', isClean, 6_000)
})
