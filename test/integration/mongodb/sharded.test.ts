/** Two shards and two routers, with the collection sharded by a hash of `_id`. */
import assert from 'node:assert/strict'
import { after, describe, it, test } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import { MongoClient } from 'mongodb'
import { connect } from '../../../src/connect/index.js'
import { createLeases } from '../../../src/index.js'
import { mongodbStore } from '../../../src/stores/mongodb.js'
import { conformance } from '../../../src/verification/conformance/index.js'
import { mongodbShardedCluster } from '../../support/servers/mongodb.js'

const cluster = await mongodbShardedCluster()
// The driver would otherwise avoid a router that was slow once.
const url = `${cluster.url()}&localThresholdMS=60000`
const root = new MongoClient(cluster.url('root'))
const client = new MongoClient(url, { monitorCommands: true })
after(() => Promise.all([root.close(), client.close()]).then(cluster.end))
const shard = (name: string, key: object) => root.db('admin').command({ shardCollection: `app.${name}`, key })
await shard('holdfast_leases', { _id: 'hashed' })
const PATIENT = { ttlMs: 120_000 }

for (const [name, open] of Object.entries({
  "the application's client": async () => createLeases(mongodbStore(client.db()), PATIENT),
  'a URL': () => connect(url, PATIENT),
}))
  test(`no call on a free key fails, with ${name}`, async () => {
    await using leases = await open()
    const failures: string[] = []
    for (let i = 0; i < 100; i++)
      await leases.tryRun(`${name} ${i}`, String).then(
        ({ ran }) => ran || failures.push('held'),
        ({ message }) => failures.push(message),
      )
    assert.equal(failures.length, 0, `${failures.length} of 100 calls failed: ${failures[0]}`)
  })

test('each read waits for the write before it, on both routers and shards, and is sent once', async () => {
  const reads = []
  const record = (event) => event.command.aggregate && reads.push(event)
  await using leases = createLeases(mongodbStore(client.db()), PATIENT)
  await leases.run('first', String)
  client.on('commandStarted', record)
  for (let i = 0; i < 20; i++) {
    const key = `causal ${i}`
    assert.ok(await leases.run(key, () => leases.inspect(key)))
    assert.equal(await leases.inspect(key), null)
  }
  client.off('commandStarted', record)
  assert.equal(reads.length, 40)
  assert.ok(reads.every(({ command }) => command.readConcern.afterClusterTime))
  assert.equal(new Set(reads.map(({ address }) => address)).size, 2)
  const counts = root
    .db()
    .collection('holdfast_leases')
    .aggregate([{ $collStats: { count: {} } }])
  assert.equal((await counts.toArray()).filter(({ count }) => count > 0).length, 2)
})

test('the probe finds a shard key under which _id is not unique', async () => {
  const findings = async (collection: string) => {
    const store = mongodbStore(client.db(), { collection })
    const probe = await store.probe({ signal: AbortSignal.timeout(60_000) }).finally(() => store.close())
    return probe.findings.map(({ level, message }) => `${level}: ${message}`).join('\n')
  }
  await shard('scattered', { version: 'hashed' })
  assert.match(await findings('scattered'), /^unsafe: app\.scattered is sharded by a key other than _id/m)
  for (const name of ['holdfast_leases', 'new']) assert.doesNotMatch(await findings(name), /unsafe|shard/)
})

const checks: [string, () => Promise<void>][] = []
await conformance({
  name: 'sharded mongodb',
  test: (name, run) => checks.push([name, run]),
  // A margin would hide early expiry.
  open: async () => mongodbStore(client.db(), { maxClockSkewMs: 0 }),
  wait: (ms) => sleep(ms),
  ttlMs: 3_000,
})
describe('conformance', { concurrency: 6 }, () => {
  for (const [name, run] of checks) it(name, run)
})
