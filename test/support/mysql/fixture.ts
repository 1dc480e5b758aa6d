/** One server per test file, with clients that are closed after each test. */
import { after, type TestContext } from 'node:test'
import { type ConnectionOptions, createConnection } from 'mysql2/promise'
import { createLeases, type Leases, type LeasesOptions, type Store } from '../../../src/index.js'
import { lockOf } from '../../../src/stores/mysql/keys.js'
import { type MysqlOptions, mysqlStore } from '../../../src/stores/mysql.js'
import { type TcpProxy, tcpProxy } from '../../../src/verification/faults/index.js'
import { withLongTimeout } from '../core/long-timeout.js'
import { type MariadbServer, mariadbServer } from '../servers/mariadb.js'
import { TRUST_RESTART } from './harness.js'

type Cleanup = Pick<TestContext, 'after'>

export class MysqlFixture {
  readonly server: MariadbServer

  constructor(server: MariadbServer) {
    this.server = server
  }

  store(t: Cleanup, options: MysqlOptions = {}, config: ConnectionOptions = {}): Store {
    const store = mysqlStore(() => createConnection({ ...this.server.config, multipleStatements: true, ...config }), {
      ...TRUST_RESTART,
      ...options,
    })
    t.after(() => store.close())
    return store
  }

  leases(
    t: Cleanup,
    options: LeasesOptions = {},
    storeOptions: MysqlOptions = {},
    config: ConnectionOptions = {},
  ): Leases {
    const leases = createLeases(this.store({ after() {} }, storeOptions, config), withLongTimeout(options, 30_000))
    t.after(() => leases.close().catch(() => {}))
    return leases
  }

  async proxy(t: Cleanup): Promise<TcpProxy> {
    const proxy = await tcpProxy({ port: this.server.port })
    t.after(() => proxy.close())
    return proxy
  }

  /** Returns the ID of the connection that holds the key, or `null`. */
  async holderOf(name: string): Promise<number | null> {
    const [id = 'null'] = await this.server.sql(`SELECT IS_USED_LOCK('${lockOf({ namespace: 'default', name }).id}')`)
    return id === 'null' ? null : Number(id)
  }

  /** Returns the keys among `names` that are locked. */
  async locked(names: readonly string[]): Promise<string[]> {
    const checks = names.map((name) => `IS_FREE_LOCK('${lockOf({ namespace: 'default', name }).id}')`)
    const [flags = ''] = await this.server.sql(`SELECT CONCAT(${checks}) AS flags`)
    return names.filter((_, index) => flags[index] !== '1')
  }

  /** Counts the connections that are blocked in `GET_LOCK`. */
  async waiting(): Promise<number> {
    const text = "SELECT COUNT(*) FROM information_schema.processlist WHERE state = 'User lock'"
    return Number((await this.server.sql(text))[0])
  }
}

export async function mysqlFixture(settings: readonly string[] = []): Promise<MysqlFixture> {
  const server = await mariadbServer(['max-connections=500', ...settings])
  after(() => server.end())
  return new MysqlFixture(server)
}
