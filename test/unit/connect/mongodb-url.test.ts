import assert from 'node:assert/strict'
import { test } from 'node:test'
import { connect } from '../../../src/connect/index.js'
import { mongodbAdapter } from '../../../src/connect/mongodb.js'
import { parseStoreUrl } from '../../../src/connect/store-url.js'
import { mongodbStore } from '../../../src/stores/mongodb.js'
import { redactText } from '../../../src/util/redact.js'

const SECRETS = 'tlsCertificateKeyFilePassword=s3cret&PROXYPASSWORD=s3cret&authMechanismProperties=TOKEN%3As3cret'

test('a URL survives formatting', () => {
  for (const url of [
    'mongodb://a:27017,[::1]:27018/app?replicaSet=rs&holdfast-collection=my%20leases&max-clock-skew=2s',
    `mongodb+srv://user:p%40ss@cluster.invalid/app?${SECRETS}`,
  ])
    assert.equal(mongodbAdapter.format(parseStoreUrl(url)), url)
})

test("the appName in Azure's URLs needs no encoding", () => {
  const url = (database: string) => `mongodb://shop:s3cret==@shop.invalid:10255/${database}?ssl=true&appName=@shop@`
  const { credentials, driverParameters } = parseStoreUrl(url('app'))
  assert.deepEqual([credentials.password, driverParameters.appName], ['s3cret==', '@shop@'])
  assert.throws(
    () => parseStoreUrl(url('')),
    ({ message }) => /missing database/.test(message) && !/s3cret/.test(message),
  )
})

test('a TLS file is found from any working directory', () => {
  assert.equal(parseStoreUrl('mongodb://a/app?tlsCAFile=ca.pem').driverParameters.tlsCAFile, `${process.cwd()}/ca.pem`)
})

test('messages hide secret parameters', () => {
  const url = `mongodb://user:s3cret@a/app?${SECRETS}`
  const store = parseStoreUrl(url)
  for (const text of [redactText(url), mongodbAdapter.format(store, '***'), mongodbAdapter.describe(store)])
    assert.doesNotMatch(text, /s3cret/)
})

test('an invalid URL is refused before any connection', async () => {
  for (const [url, expected] of [
    [`mongodb://127.0.0.1:1/?${SECRETS}`, /missing database.*authSource=admin/],
    ['mongodb:///app', /missing host/],
    ['mongodb://127.0.0.1:1/app.leases', /database name cannot contain/],
    ['mongodb://127.0.0.1:1/app?w=1?holdfast-collection=x', /runs into the next/],
    ['mongodb://127.0.0.1:1/app?w=1;proxyPassword=s3cret', /runs into the next/],
    ['mongodb://127.0.0.1:1/app?holdfast-colection=x', /did you mean holdfast-collection/],
    ['mongodb://127.0.0.1:1/app?holdfast-collection=a$b', /collection name/],
    ['mongodb://127.0.0.1:1/app?proxyPassword=s3cret', /invalid URL for mongodb at/],
    ['mongo://127.0.0.1:1/app', /valid schemes: .*mongodb/],
    [['mongodb://127.0.0.1:1/app', 'mongodb://127.0.0.1:2/app', 'mongodb://127.0.0.1:3/app'], /quorum member/],
  ] as const)
    await assert.rejects(connect(url), ({ message }) => expected.test(message) && !/s3cret/.test(message), `${url}`)
  assert.throws(() => parseStoreUrl('mongodb+srv://cluster.invalid:27017/app'), /no port/)
})

test('mongodbStore checks its arguments', () => {
  const db = { databaseName: 'app', command: async () => ({}) }
  assert.throws(() => mongodbStore({ db: () => db }), /client\.db\('app'\)/)
  assert.throws(() => mongodbStore(db, { table: 'x' }), /unknown option "table"/)
  assert.throws(() => mongodbStore(db, { collection: 'system.x' }), /collection name/)
})

test('mongodbStore takes an open Mongoose connection, and says what to await', () => {
  const db = { databaseName: 'app', command: async () => ({}) }
  assert.equal(mongodbStore({ readyState: 1, db }).location, mongodbStore(db).location)
  assert.throws(() => mongodbStore({ readyState: 2 }), /open Mongoose connection; await mongoose\.connect\(\)/)
  assert.throws(() => mongodbStore(undefined), /got undefined.*await mongoose\.connect\(\)/)
})

test('a reply without the time grants nothing', async () => {
  const store = mongodbStore({ databaseName: 'app', command: async () => ({ cursor: { firstBatch: [] } }) })
  await assert.rejects(store.probe({ signal: new AbortController().signal }), /did not report its time/)
})
