import { after, describe, test } from 'node:test'
import { createConnection, type Pool } from 'mysql2/promise'
import { mysqlStore, mysqlTableStore } from '../../../src/stores/mysql.js'
import { assertLeaves } from '../../support/checks/cut-off-primary.js'
import { mariadbServer } from '../../support/servers/mariadb.js'
import { allowBothKinds } from '../../support/sql-session/both-kinds.js'

const CASES = {
  session: [
    ['a stuck grant', 'waits'],
    ['a stuck grant', 'tries'],
  ],
  table: [
    ['a stale row', 'tries'],
    ['a stale row', 'waits'],
  ],
} as const
const SETTINGS = ['log-bin=binlog', 'sync-binlog=1', 'rpl-semi-sync-master-timeout=4294967295']
const WAITING = "SELECT id FROM information_schema.processlist WHERE state RLIKE 'semi-sync|[Cc]ommit'"

describe('a client leaves a primary that cannot commit', { concurrency: true }, async () => {
  const promoted = await mariadbServer()
  after(() => promoted.end())
  await allowBothKinds(promoted)
  for (const locks of ['session', 'table'] as const)
    describe(`${locks} locks`, { concurrency: false }, async () => {
      const server = await mariadbServer(SETTINGS)
      const pools: Pool[] = []
      after(() => Promise.allSettled(pools.map((pool) => pool.end())).then(() => server.end()))
      await server.sql('SET GLOBAL rpl_semi_sync_master_wait_point = AFTER_SYNC')

      for (const [obstacle, how] of CASES[locks])
        test(`${obstacle}, and the client ${how}`, (t) => {
          const open = (port: number) => {
            const options = { trustRestart: true, maxTtlMs: 300_000 }
            if (locks === 'session') return mysqlStore(() => createConnection({ ...server.config, port }), options)
            const pool = server.pool({ port })
            pools.push(pool)
            return mysqlTableStore(pool)
          }
          const primary = {
            ...{ open, port: server.port, promotedPort: promoted.port },
            setAbsent: (isAbsent: boolean) => server.sql(`SET GLOBAL rpl_semi_sync_master_enabled = ${isAbsent}`),
            countWaiting: async () => (await server.sql(WAITING)).length,
          }
          return assertLeaves(t, primary, obstacle, how)
        })
    })
})
