/** A master with two replicas and `waitReplicas: 1`, as the documentation recommends. */
import assert from 'node:assert/strict'
import { after, type TestContext, test } from 'node:test'
import { sentinelSet } from '../../../lab/torture/servers/redis-sentinel.js'
import { createLeases } from '../../../src/index.js'
import { type RedisOptions, redisStore } from '../../../src/stores/redis.js'
import { SENTINEL_CLIENTS } from '../../support/servers/redis-sentinel-clients.js'
import { until } from '../../support/waiting/until.js'

const set = await sentinelSet()
after(() => set.end())
const library = SENTINEL_CLIENTS[1] ?? assert.fail('no client')
const call = { signal: new AbortController().signal }

function open(t: TestContext, options: RedisOptions) {
  const client = library.open({ sentinels: set.addresses })
  const store = redisStore(client, { trustRestart: true, ...options })
  const leases = createLeases(store, { ttlMs: 8_000, callTimeoutMs: 3_000 })
  t.after(async () => {
    await leases.close().catch(() => {})
    library.close(client)
  })
  return { store, leases }
}

test('probe() warns about replica counts that a promoted master cannot meet', async (t) => {
  const master = await set.master()
  const warnings = async (waitReplicas: number, minReplicas: number) => {
    await master.send('CONFIG', 'SET', 'min-replicas-to-write', minReplicas)
    const { findings } = await open(t, { waitReplicas }).store.probe(call)
    return findings.flatMap(({ message }) => /no leases can be granted[^,]*/.exec(message) ?? [])
  }
  assert.deepEqual(await warnings(1, 1), [])
  assert.deepEqual(await warnings(2, 0), ['no leases can be granted after a failover: waitReplicas is 2'])
  assert.deepEqual(await warnings(0, 2), ['no leases can be granted after a failover: min-replicas-to-write is 2'])
  assert.deepEqual(await warnings(0, 3), ['no leases can be granted: min-replicas-to-write is 3'])
  assert.deepEqual(await warnings(0, 0), [])
})

test('probe() warns of an overlap without limit, unless waitReplicas is set', async (t) => {
  const warns = async (waitReplicas: number) =>
    (await open(t, { waitReplicas }).store.probe(call)).findings.some(({ message }) => /for as long as/.test(message))
  assert.deepEqual([await warns(0), await warns(1)], [true, false])
})

test('with waitReplicas, no slot runs twice across a failover', async (t) => {
  const { leases, store } = open(t, { waitReplicas: 1 })
  const runs: string[] = []
  const run = (slot: string) => leases.once('slots', { slot, waitMs: 15_000 }, () => void runs.push(slot))
  await until('the first slot has run', () => run('replicated').then(() => runs.length > 0))
  // Replication stops after the lease is granted, so only the record lacks its acknowledgement.
  const writeRecord = store.writeRecord?.bind(store) ?? assert.fail('no records')
  const stalling = t.mock.method(store as Required<typeof store>, 'writeRecord', async (...args) => {
    await set.stallReplication()
    return writeRecord(...args)
  })
  await assert.rejects(run('unreplicated'), { message: /could not write the record .* only 0 of 1 replicas/ })
  stalling.mock.restore()
  assert.deepEqual(runs, ['replicated'])
  await set.replaced(await set.killMaster())
  for (const slot of ['replicated', 'unreplicated'])
    await until('the new master has a replica', () => run(slot).then(() => true))
  assert.deepEqual(runs, ['replicated', 'unreplicated'])
})
