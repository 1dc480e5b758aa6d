/** Session locks of 100 commands after a reconnection. Slow, and needs two idle cores. */
import assert from 'node:assert/strict'
import { connect } from '../../../src/connect/index.js'
import { alive, eventually, isolatedTest } from '../../support/cli/fixture.js'
import { FAULTS, pidsOf, startMany } from '../../support/cli/many-commands.js'
import { establishedMysql } from '../../support/servers/mariadb.js'
import { postgresServer } from '../../support/servers/postgres.js'

const COUNT = 100
const SERVERS = {
  async PostgreSQL() {
    const server = await postgresServer()
    const disconnect = () =>
      server.sql("SELECT pg_terminate_backend(pid) FROM pg_locks WHERE locktype = 'advisory' GROUP BY pid")
    return { server, url: server.url(), disconnect }
  },
  async MariaDB() {
    const server = await establishedMysql('mariadb')
    return { server, url: server.database.url, disconnect: () => server.sql('KILL USER app') }
  },
}

for (const [name, start] of Object.entries(SERVERS))
  for (const [fault, inject] of Object.entries(FAULTS))
    isolatedTest(`${name}: each command is dead before its key is free if ${fault}`, async (cli) => {
      const { server, url, disconnect } = await start()
      await using _server = { [Symbol.asyncDispose]: () => server.end() }
      const store = `${url}?locks=session&trust-restart=yes`
      const { replica, keys } = await startMany(cli, store, COUNT, ['--retries=1'])
      await disconnect()
      await eventually('the retries run', () => pidsOf(replica).length === 4 * COUNT, 60_000, 100)
      assert.equal(pidsOf(replica).filter(alive).length, 2 * COUNT)
      await using leases = await connect(store, { onWarning() {} })
      const survivors = keys.map(async (key) => {
        const pids = pidsOf(replica, key)
        await using _lease = await leases.acquire(key, { waitMs: 60_000 })
        return pids.filter(alive)
      })
      await inject(replica.pid)
      assert.deepEqual((await Promise.all(survivors)).flat(), [])
    })
