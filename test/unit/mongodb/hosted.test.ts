/** The replies of hosted services and other products, from a stand-in for a `Db`. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { createLeases } from '../../../src/index.js'
import { mongodbStore } from '../../../src/stores/mongodb.js'

/** `answer(name)` may return or throw the reply to a command. Otherwise the collection is empty and takes any write. */
function open(answer, client?) {
  const command = async (sent) => {
    const [name] = Object.keys(sent)
    const firstBatch = name === 'aggregate' ? [{ found: [], now: new Date() }] : []
    const value = sent.update?.$setOnInsert ?? sent.update
    return answer(name) ?? { value, cursor: { firstBatch }, authInfo: { authenticatedUsers: [], ...NO_PRIVILEGES } }
  }
  const store = mongodbStore({ databaseName: 'app', command, client })
  const warnings: string[] = []
  const onWarning = ({ code, message }) => warnings.push(`${code} ${message}`)
  return { store, warnings, leases: createLeases(store, { ttlMs: 120_000, waitForStore: true, onWarning }) }
}
const NO_PRIVILEGES = { authenticatedUserPrivileges: [] }
const failure = (code: number, message: string) => Promise.reject(Object.assign(new Error(message), { code }))

test('a refusal that cannot pass ends the wait after one request', async () => {
  for (const [command, code, text, message] of [
    ['findAndModify', 8_000, 'user is not allowed to do action [insert] on [app.holdfast_leases]', /readWrite role/],
    ['aggregate', 8_000, 'bad auth : Authentication failed.', /Check the user, the password/],
    ['aggregate', 303, "Aggregation stage not supported: '$facet'", /not Amazon DocumentDB/],
    ['aggregate', 17_276, 'Use of undefined variable: NOW', /use a current MongoDB/],
  ] as const) {
    let requests = 0
    await using leases = open((name) => (name === command && ++requests ? failure(code, text) : undefined)).leases
    await assert.rejects(leases.acquire('key', { signal: AbortSignal.timeout(2_000) }), { message })
    assert.equal(requests, 1, text)
  }
})

test('a full cluster is explained, and a waiting call outlasts it', async () => {
  const errmsg = 'you are over your space quota, using 513 MB of 512 MB'
  let refusals = 3
  await using leases = open((name) =>
    name === 'findAndModify' && refusals-- > 0 ? failure(8_000, errmsg) : undefined,
  ).leases
  await assert.rejects(leases.tryAcquire('key'), /512 MB\. Delete data or enlarge the cluster/)
  assert.equal(refusals, 2)
  const lease = await leases.acquire('key')
  assert.equal(lease.held, true)
  await lease.release()
})

test('another error of Atlas is retried', async () => {
  let failures = 3
  const text = 'Error determining if update will go over space quota'
  await using leases = open((name) =>
    name === 'findAndModify' && failures-- > 0 ? failure(8_000, text) : undefined,
  ).leases
  const lease = await leases.acquire('key')
  assert.equal(lease.held, true)
  await lease.release()
})

test('other products work with a warning, which the probe repeats', async () => {
  for (const [product, replies, options] of [
    ['FerretDB', { buildInfo: { ferretdb: { version: 'v2.0.0' } } }],
    ['FerretDB', { buildInfo: { ferretdbVersion: 'v1.24.0' } }],
    ['Amazon DocumentDB', { hello: { hosts: ['a.b.us-east-1.docdb.amazonaws.com:27017'] } }],
    ['Azure Cosmos DB', {}, { hosts: [{ host: 'a.mongo.cosmos.azure.com' }] }],
    ['Azure Cosmos DB', {}, { srvHost: 'a.mongocluster.cosmos.azure.com' }],
    [undefined, { hello: { hosts: ['docdb.amazonaws.com.example:27017'] } }, { srvHost: 'a.mongodb.net' }],
  ]) {
    const { store, leases, warnings } = open((name) => replies[name], { options })
    const { findings } = await store.probe({ signal: new AbortController().signal })
    await (await leases.acquire('key')).release()
    await leases.close()
    const found = findings.filter(({ level }) => level === 'warning').map(({ message }) => message)
    const warned = warnings.filter((text) => text.startsWith('HOLDFAST_UNSUPPORTED_SERVER'))
    for (const texts of [found, warned]) assert.equal(/the server is ([\w ]+), which/.exec(texts.join())?.[1], product)
  }
})
