/** A replica set of three members. */
import assert from 'node:assert/strict'
import { after, test } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import { MongoClient } from 'mongodb'
import { primaryOf } from '../../../lab/torture/servers/mongodb.js'
import { connect } from '../../../src/connect/index.js'
import { createLeases, type Lease } from '../../../src/index.js'
import { mongodbStore } from '../../../src/stores/mongodb.js'
import { plainClaim } from '../../support/core/claims.js'
import { mongodbReplicaSet } from '../../support/servers/mongodb.js'
import { until } from '../../support/waiting/until.js'

const set = await mongodbReplicaSet()
after(set.end)

test('a holder writes to a majority, and reads no view that lacks its own grant', async (t) => {
  const client = await MongoClient.connect(set.url, { monitorCommands: true, w: 1, readPreference: 'secondary' })
  t.after(() => client.close())
  const [writes, reads, concerns]: unknown[][] = [[], [], []]
  client.on(
    'commandSucceeded',
    ({ commandName, reply }) =>
      commandName === 'findAndModify' &&
      Object(reply).lastErrorObject.upserted &&
      writes.push(Object(reply).operationTime),
  )
  client.on('commandStarted', ({ command }) => command.aggregate && reads.push(command.readConcern))
  client.on('commandStarted', ({ command }) => command.upsert && concerns.push(command.writeConcern))
  await using leases = createLeases(mongodbStore(client.db()), { ttlMs: 120_000 })
  await leases.run('causal', () => leases.inspect('causal'))
  assert.deepEqual(concerns, [{ w: 'majority', j: true, wtimeout: 30_000 }])
  assert.equal(reads.at(-1).level, 'majority')
  assert.ok(reads.at(-1).afterClusterTime.greaterThanOrEqual(writes[0]))
})

test('the name of another replica set is refused', async () => {
  const [, host] = /\/\/([^,/]+)/.exec(set.url) ?? []
  for (const query of ['', '&directConnection=true']) {
    const inspect = async () => {
      await using leases = await connect(`mongodb://${host}/app?replicaSet=other${query}`, { ttlMs: 120_000 })
      await leases.inspect('key')
    }
    await assert.rejects(inspect, /not a member of the replica set "other" \(it belongs to "/)
  }
})

test('a direct connection to a secondary grants nothing, and the error and the probe say why', async (t) => {
  const primary = await primaryOf(set.members)
  const { port } = set.members.find((member) => member !== primary)
  const client = await MongoClient.connect(`mongodb://127.0.0.1:${port}/app?directConnection=true`)
  t.after(() => client.close())
  const store = mongodbStore(client.db())
  const warnings: string[] = []
  await using leases = createLeases(store, { ttlMs: 120_000, onWarning: ({ message }) => warnings.push(message) })
  await leases.inspect('direct')
  assert.deepEqual(warnings, [])
  await assert.rejects(leases.tryAcquire('direct'), /not primary.*directly to a secondary/)
  const { findings } = await store.probe({ signal: AbortSignal.timeout(20_000) })
  assert.match(findings.map(({ message }) => message).join(), /directly to a secondary/)
})

test('a member that may lag does not decide that there is no lease to revoke or adopt', async (t) => {
  const primary = await primaryOf(set.members)
  const { port } = set.members.find((member) => member !== primary)
  const urls = [set.url, `mongodb://127.0.0.1:${port}/app?directConnection=true`]
  const clients = await Promise.all(urls.map((url) => MongoClient.connect(url)))
  const [current, secondary] = clients.map((client) => mongodbStore(client.db()))
  const call = { signal: new AbortController().signal }
  const claim = plainClaim('holder', { ttlMs: 120_000 })
  const adoption = { ...claim, fence: 1n, newOwner: 'heir', state: '' }
  t.after(() => Promise.all(clients.map((client) => client.close())))
  // A secondary cannot tell whether the key is free, or the grant has yet to reach it.
  await assert.rejects(secondary.revoke(claim.key, { force: true }, call), /primary/)
  await assert.rejects(secondary.adopt(adoption, call), /primary/)
  assert.equal((await current.revoke(claim.key, { force: true }, call)).kind, 'absent')
  assert.equal((await current.adopt(adoption, call)).kind, 'lost')
})

test('the loss of the primary under load causes no second holder and no lower fence', async (t) => {
  const clients = await Promise.all(
    [1, 2, 3].map(() => connect(set.url, { ttlMs: 20_000, waitForStore: true, onWarning() {} })),
  )
  t.after(() => Promise.all(clients.map((leases) => leases.close())))
  await using long = await clients[0]?.acquire('long', { ttlMs: 300_000 })
  const latest = new Map<string, Lease>()
  const violations: string[] = []
  const runs = clients.map(() => 0)
  const stop = new AbortController()
  const work = (index: number) => async (lease: Lease) => {
    const previous = latest.get(lease.key)
    if (previous && previous.fence >= lease.fence) violations.push(`${lease.fence} followed ${previous.fence}`)
    if (previous?.held) violations.push(`${lease.fence} overlaps ${previous.fence}`)
    latest.set(lease.key, lease)
    await sleep(30)
    runs[index]++
  }
  const workers = clients.flatMap((leases, index) =>
    ['a', 'b'].map(async (key) => {
      for (; !stop.signal.aborted; await sleep(100))
        await leases.run(key, { signal: stop.signal }, work(index)).catch(() => {})
    }),
  )
  t.after(() => stop.abort())
  const everyoneWorks = () => {
    const before = [...runs]
    return until('every client works', async () => runs.every((count, index) => count >= before[index] + 3), 90_000)
  }
  await everyoneWorks()
  await (await primaryOf(set.members)).kill()
  await primaryOf(set.members)
  await everyoneWorks()
  stop.abort()
  await Promise.all(workers)
  assert.deepEqual(violations, [])
  assert.equal(await clients[1]?.tryAcquire('long', { ttlMs: 120_000 }), null)
  assert.equal((await clients[1]?.inspect('long'))?.fence, long?.fence)
})
