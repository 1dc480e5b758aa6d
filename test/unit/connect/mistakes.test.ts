import assert from 'node:assert/strict'
import { test } from 'node:test'
import { connect } from '../../../src/connect/index.js'
import { parseStoreUrl } from '../../../src/connect/store-url.js'
import * as fencing from '../../../src/fencing/index.js'
import { createLeases } from '../../../src/index.js'
import { etcdStore } from '../../../src/stores/etcd.js'
import { mysqlStore, mysqlTableStore } from '../../../src/stores/mysql.js'
import { postgresStore, postgresTableStore } from '../../../src/stores/postgres.js'
import { quorumStore } from '../../../src/stores/quorum.js'
import { redisStore } from '../../../src/stores/redis.js'
import { sqliteStore } from '../../../src/stores/sqlite.js'
import { zookeeperStore } from '../../../src/stores/zookeeper.js'

test('a parameter appended with the wrong separator is rejected instead of ignored', () => {
  for (const url of [
    'postgres://db/app?schema=public?locks=table',
    'postgres://db/app?application_name=web?locks=table',
    'postgres://db/app?schema=public?sslmode=require',
    'mysql://db/app?connection_limit=5;locks=table',
    'mysql://db/app?connection_limit=5?max-ttl=1m',
    'redis://db?prefix=app?hash-tag=yes',
  ]) {
    assert.throws(() => parseStoreUrl(url), /& before each other one/, url)
  }
})

test('connect() gives the URL parameter for a store option', async () => {
  await assert.rejects(connect('redis://db', { trustRestart: true }), /trust-restart=yes/)
  await assert.rejects(connect('redis://db', { maxTtlMs: 60_000 }), /max-ttl=1m/)
})

test('a URL passed in place of a store, client or options is not printed', () => {
  const stores = [redisStore, postgresStore, postgresTableStore, mysqlStore, mysqlTableStore, etcdStore, zookeeperStore]
  const guards = [fencing.postgresGuard, fencing.mysqlGuard, fencing.redisGuard]
  for (const create of [
    createLeases,
    sqliteStore,
    quorumStore,
    (url) => quorumStore([url, url, url]),
    ...stores,
    ...guards,
  ]) {
    assert.throws(
      () => create('postgres://u:s3cret@db/app'),
      (error) => !error.message.includes('s3cret'),
      create.name,
    )
  }
})
