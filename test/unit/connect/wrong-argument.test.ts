/** A client where a URL or a store belongs, and the reverse. No client here ever connects. */
import assert from 'node:assert/strict'
import { Socket } from 'node:net'
import { test } from 'node:test'
import { DynamoDBClient } from '@aws-sdk/client-dynamodb'
import { Cluster, Redis } from 'ioredis'
import { MongoClient } from 'mongodb'
import mysql from 'mysql2'
import pg from 'pg'
import { createClient, createCluster, createSentinel } from 'redis'
import { connect } from '../../../src/connect/index.js'
import { createLeases } from '../../../src/index.js'
import { memoryStore } from '../../../src/stores/memory.js'

const address = { host: '127.0.0.1', port: 1 }
const config = { ...address, password: 's3cret' }
const mongo = new MongoClient('mongodb://u:s3cret@127.0.0.1:1')
const CLIENTS = {
  "redisStore(client) from 'holdfast/redis'": [
    new Redis({ ...config, lazyConnect: true }),
    new Cluster([address], { lazyConnect: true }),
    createClient({ socket: address }),
    createCluster({ rootNodes: [{ socket: address }] }),
  ],
  "redisStore(redisSentinel(createClient, options)) from 'holdfast/redis'": [
    createSentinel({ name: 'main', sentinelRootNodes: [address] }),
  ],
  "postgresTableStore(pool) from 'holdfast/postgres'": [
    new pg.Pool(config),
    new pg.Client(config),
    { $client: new pg.Pool(config) },
  ],
  "mysqlTableStore(pool) from 'holdfast/mysql'": [
    mysql.createPool(config),
    mysql.createPool(config).promise(),
    mysql.createConnection({ stream: new Socket(), connectTimeout: 0 }),
  ],
  "mongodbStore(client.db()) from 'holdfast/mongodb'": [mongo],
  "mongodbStore(db) from 'holdfast/mongodb'": [mongo.db('app')],
  "dynamodbStore(client, { table }) from 'holdfast/dynamodb'": [new DynamoDBClient({ region: 'eu-west-1' })],
}

const naming =
  (...texts: string[]) =>
  (error: Error) => {
    assert.ok(error instanceof TypeError)
    for (const text of texts) assert.ok(error.message.includes(text), error.message)
    assert.doesNotMatch(error.message, /s3cret|environment variable/)
    return true
  }

for (const [factory, clients] of Object.entries(CLIENTS))
  test(`connect() and createLeases() name ${factory}`, async () => {
    for (const client of clients) {
      await assert.rejects(connect(client), naming(factory, 'createLeases()'))
      await assert.rejects(connect([client, client, client]), naming(factory, "from 'holdfast/quorum'"))
      assert.throws(() => createLeases(client), naming(factory))
    }
  })

test('connect() explains a store, options and a promise, and still suspects an unset variable', async () => {
  await assert.rejects(connect(memoryStore()), naming("a store. Pass it to createLeases() from 'holdfast'"))
  await assert.rejects(connect([memoryStore(), memoryStore()]), naming('quorumStore(stores)'))
  await assert.rejects(connect(config), naming('connect(url, { ttlMs })', 'redisStore(client)'))
  await assert.rejects(connect(Promise.resolve('redis://host')), naming('await it'))
  for (const unset of [undefined, null, ' ']) await assert.rejects(connect(unset), /environment variable/)
})

test('every factory sends a URL to connect()', async () => {
  const factories = { createLeases }
  for (const entry of 'redis postgres mysql mongodb dynamodb sqlite etcd zookeeper kubernetes quorum'.split(' '))
    for (const [name, value] of Object.entries(await import(`../../../src/stores/${entry}.js`)))
      if (name.endsWith('Store')) factories[name] = value
  const url = 'postgres://u:s3cret@db/app'
  for (const [name, create] of Object.entries(factories))
    for (const given of [url, new URL(url), [url, url, url]])
      assert.throws(
        () => create(given),
        naming("connect() from 'holdfast/connect'", /^(?:postgres|mysql)Store$/.test(name) ? 'locks=session' : ''),
      )
})
