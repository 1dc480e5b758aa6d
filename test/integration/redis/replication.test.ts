/** `waitReplicas` on a healthy master whose replica is slow. */
import assert from 'node:assert/strict'
import { type TestContext, test } from 'node:test'
import { tcpProxy } from '../../../src/faults/index.js'
import { observedStore } from '../../../src/stores/observed.js'
import { ownerAt, type RedisFixtureOptions, redisFixture } from '../../support/redis/fixture.js'
import { redisServer } from '../../support/servers/redis.js'
import { IOREDIS } from '../../support/servers/redis-clients.js'
import { until } from '../../support/until.js'

/** Starts a master, and a replica that reaches it through `link`. */
async function replicatedMaster(t: TestContext) {
  const master = await redisServer({ args: ['--repl-diskless-sync-delay', '0'] })
  const link = await tcpProxy({ port: master.port })
  const replica = await redisServer({ args: ['--replicaof', '127.0.0.1', `${link.port}`] })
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
