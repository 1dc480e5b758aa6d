/** The conformance harness for MySQL and MariaDB. */
import { setTimeout as sleep } from 'node:timers/promises'
import { createConnection } from 'mysql2/promise'
import { lockOf } from '../../../src/stores/mysql/keys.js'
import { type MysqlOptions, mysqlStore } from '../../../src/stores/mysql.js'
import type { Harness } from '../../../src/verification/conformance/index.js'
import type { MariadbServer } from '../servers/mariadb.js'
import { lostReply } from '../sql-session/lost-reply.js'

/** Test servers have just started, so skip the restart grace period. */
export const TRUST_RESTART: MysqlOptions = { trustRestart: true }

export function mysqlHarness(name: string, server: MariadbServer, options: MysqlOptions = {}): Omit<Harness, 'test'> {
  const given = { ...TRUST_RESTART, ...options }
  let opened = 0
  return {
    name,
    async open() {
      // The two kinds of connection wait with different queries.
      const multipleStatements = opened++ % 3 !== 0
      return mysqlStore(() => createConnection({ ...server.config, multipleStatements }), given)
    },
    wait: (ms) => sleep(ms),
    async truth(key) {
      const [holder] = await server.sql(`SELECT IS_USED_LOCK('${lockOf(key).id}')`)
      return holder === 'null' ? null : {}
    },
    lostReply: () =>
      lostReply(server.port, (port) => mysqlStore(() => createConnection({ ...server.config, port }), given)),
  }
}
