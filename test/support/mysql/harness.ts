/** How the conformance suite reaches one MariaDB server. */
import { setTimeout as sleep } from 'node:timers/promises'
import { createConnection } from 'mysql2/promise'
import type { Harness } from '../../../src/conformance/index.js'
import { tcpProxy } from '../../../src/faults/index.js'
import { lockOf } from '../../../src/stores/mysql/keys.js'
import { type MysqlOptions, mysqlStore } from '../../../src/stores/mysql.js'
import { plainClaim } from '../claims.js'
import type { MariadbServer } from '../servers/mariadb.js'

/** The servers of tests are young, hence `trustRestart`. */
export const FRESH: MysqlOptions = { trustRestart: true }

export function mysqlHarness(name: string, server: MariadbServer, options: MysqlOptions = {}): Omit<Harness, 'test'> {
  const given = { ...FRESH, ...options }
  return {
    name,
    open: async () => mysqlStore(() => createConnection(server.config), given),
    wait: (ms) => sleep(ms),
    async truth(key) {
      const [holder] = await server.sql(`SELECT IS_USED_LOCK('${lockOf(key).id}')`)
      return holder === 'null' ? null : {}
    },
    async lostReply() {
      const proxy = await tcpProxy({ port: server.port })
      const store = mysqlStore(() => createConnection({ ...server.config, port: proxy.port }), given)
      // Its first acquisition has more to ask than for the key.
      const call = { signal: new AbortController().signal }
      const claim = plainClaim('warm', { key: { namespace: 'warm', name: `${proxy.port}` } })
      await store.acquire(claim, call)
      await store.release(claim, call)
      const close = store.close.bind(store)
      return {
        store: Object.assign(store, { close: () => close().then(() => proxy.close()) }),
        // Longer than anybody waits for it. A byte that is lost for good would end the connection, and every lease with it.
        lose: () => proxy.delay({ replies: 1_500 }),
        heal: () => proxy.heal(),
      }
    },
  }
}
