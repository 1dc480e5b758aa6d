/** The releases that failed calls leave behind during an outage, at a round trip of 60 ms. */
import assert from 'node:assert/strict'
import { after, describe, test } from 'node:test'
import pg from 'pg'
import { systemEnvironment } from '../../../src/runtime/environment.js'
import { mysqlTableStore } from '../../../src/stores/mysql.js'
import { postgresTableStore } from '../../../src/stores/postgres.js'
import { routingProxy } from '../../../src/verification/faults/tcp-proxy.js'
import { call, claimOf, hold } from '../../support/checks/table-failover.js'
import { mariadbServer } from '../../support/servers/mariadb.js'
import { postgresServer } from '../../support/servers/postgres.js'

const [postgres, mariadb] = await Promise.all([postgresServer(), mariadbServer()])
after(() => Promise.all([postgres.end(), mariadb.end()]))

const DATABASES = {
  PostgreSQL: [postgres, postgresTableStore, (port) => new pg.Pool({ ...postgres.database.config, port })],
  MySQL: [mariadb, mysqlTableStore, (port) => mariadb.pool({ port })],
}
const BACKLOG = 300

describe('a backlog of releases', { concurrency: true }, () => {
  for (const [name, [server, createStore, createPool]] of Object.entries(DATABASES))
    test(`on ${name}, a grant drops it and a refusal does not`, async (t) => {
      const route = (link) => link.route({ host: '127.0.0.1', port: server.port })
      const proxy = await routingProxy(systemEnvironment().clock, route, 60)
      const pool = createPool(proxy.port).on('error', () => {})
      const store = createStore(pool)
      t.after(async () => {
        await store.close()
        await pool.end()
        await proxy.close()
      })
      const release = async (ref) => (await store.release(ref, call)).kind
      const pileUp = (length: number) => Promise.all(Array.from({ length }, () => release(claimOf('k'))))

      const first = await hold(store, claimOf('k'))
      const queued = Promise.all([pileUp(60), release(first)])
      assert.equal((await store.acquire(claimOf('k'), call)).kind, 'held')
      assert.equal((await queued)[1], 'released')

      let borrowed = 0
      pool.on('acquire', () => borrowed++)
      const backlog = pileUp(BACKLOG)
      for (let turn = 0; turn < 5; turn++) assert.equal(await release(await hold(store, claimOf('k'))), 'released')
      assert.deepEqual(new Set(await backlog), new Set(['absent']))
      assert.ok(borrowed >= 10 && borrowed < BACKLOG / 2, `the store borrowed ${borrowed} connections`)
    })
})
