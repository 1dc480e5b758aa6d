/** A program's wrapper finds a store's methods where the latest release has them. No server is contacted. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { Redis } from 'ioredis'
import { current, releases } from './versions.js'

const unused = { query: () => assert.fail('the store sent a query') }
const redis = (options) => async (version) =>
  (await version.load('./redis')).redisStore(new Redis({ port: 1, host: '127.0.0.1', lazyConnect: true }), options)

const STORES = {
  Redis: redis({}),
  'Redis with plain keys': redis({ plainKey: (key) => key }),
  'PostgreSQL table': async (version) => (await version.load('./postgres')).postgresTableStore(unused),
  'MySQL table': async (version) => (await version.load('./mysql')).mysqlTableStore(unused),
}

const methodsOf = (object) =>
  Object.entries(Object.getOwnPropertyDescriptors(object))
    .filter(([, { value }]) => typeof value === 'function')
    .map(([name]) => name)

for (const [name, open] of Object.entries(STORES))
  test(`${name}: each method is still on the prototype or on the object, wherever it was`, async (t) => {
    const [old, now] = [await open(releases().at(-1)), await open(current)]
    t.after(() => Promise.all([old.close(), now.close()]))
    for (const place of [(store) => store, Object.getPrototypeOf]) {
      const [before, after] = [methodsOf(place(old)), methodsOf(place(now))]
      assert.ok(before.includes('acquire'))
      assert.deepEqual(
        before.filter((method) => !after.includes(method)),
        [],
      )
    }
  })
