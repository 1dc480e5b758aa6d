/** A proxy that sends scripts to the master, and reads to a replica that never catches up. */
import assert from 'node:assert/strict'
import { after, test } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import { DURABLE_ARGS } from '../../../lab/torture/servers/redis.js'
import { redisGuard } from '../../../src/fencing/redis.js'
import { tcpProxy } from '../../../src/verification/faults/index.js'
import { RedisContext } from '../../support/redis/context.js'
import { hostedProxy, REPLICA_DATABASE } from '../../support/redis/hosted.js'
import { redisServer } from '../../support/servers/redis.js'
import { CLIENTS, IOREDIS } from '../../support/servers/redis-clients.js'

const redis = new RedisContext(await redisServer({ args: DURABLE_ARGS }))
const { server } = redis
const proxy = await hostedProxy(server.port, { splitsReads: true })
redis.atEnd(proxy.close)
after(() => redis.end())
const client = { port: proxy.port }
const CALL = { signal: new AbortController().signal }

test('each slot runs once with every client library, under steady load at 60 ms', async () => {
  const distant = await tcpProxy(client)
  redis.atEnd(() => distant.close())
  distant.delay({ requests: 30, replies: 30 })
  const all = await Promise.all(CLIENTS.map((library) => redis.leases({ library, client: { port: distant.port } })))
  const jobs = Array.from({ length: 20 }, async (_, job) => {
    await sleep(job * 30)
    let runs = 0
    for (const index of [job, job + 1])
      await all[index % all.length].once(`job ${job}`, { slot: 'a', waitMs: 20_000 }, () => runs++)
    return runs
  })
  assert.deepEqual(await Promise.all(jobs), Array(20).fill(1))
})

test('a pause takes effect, and the history is current', async () => {
  const [worker, operator] = [await redis.leases({ client }), await redis.leases({ client })]
  await worker.once('paused', { slot: 'a' }, () => {})
  assert.equal((await operator.history('paused'))?.runs.length, 1)
  await operator.pauseJob('paused')
  assert.equal((await worker.once('paused', { slot: 'b', waitMs: 20_000 }, () => {})).reason, 'paused')
})

test('inspect(), plain keys and the guard see the master', async () => {
  const leases = await redis.leases({ client, store: { prefix: 'mapped', plainKey: (key) => `locks:${key}` } })
  await server.send('SET', 'locks:foreign', 'other', 'PX', 60_000)
  assert.equal(await leases.tryAcquire('foreign'), null)
  assert.notEqual(await leases.inspect('foreign'), null)
  const lease = await leases.acquire('own')
  redis.atEnd(() => lease.release())
  const { fence } = lease
  assert.equal((await leases.inspect('own')).fence, fence)
  const data = await IOREDIS.open(client)
  redis.atEnd(() => IOREDIS.close(data))
  await redisGuard(data).advance({ key: 'own', fence })
  await assert.rejects(redisGuard(data).advance({ key: 'own', fence: fence - 1n }), { name: 'StaleFenceError' })
})

test('a user who cannot run scripts on a record can still read it', async () => {
  await server.send('SET', 'holdfast:record:n:k', 'hr1 =value')
  await server.send('ACL', 'SETUSER', 'viewer', 'on', '>secret', '%R~holdfast:*', '+@all')
  const store = await redis.store({ client: { username: 'viewer', password: 'secret' } })
  assert.deepEqual(await store.peekRecord({ namespace: 'n', name: 'k' }, CALL), ['value'])
})

test("the replica's persistence marker does not excuse a master that has lost its data", async () => {
  const open = () => redis.leases({ client, store: { prefix: 'lost', trustRestart: false, maxTtlMs: 3_600_000 } })
  await server.send('MSET', 'lost:born', 'abc', 'lost:fence', '1')
  await server.send('COPY', 'lost:born', 'lost:born', 'DB', REPLICA_DATABASE)
  await server.send('COPY', 'lost:fence', 'lost:fence', 'DB', REPLICA_DATABASE)
  await (await open()).run('k', { waitMs: 0 }, () => {})
  await server.send('FLUSHDB')
  await assert.rejects(
    (await open()).run('k', { waitMs: 0 }, () => {}),
    { code: 'ERR_LEASE_NOT_READY' },
  )
})
