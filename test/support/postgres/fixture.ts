/** One server per test file, with clients that are closed after each test. */
import { after, type TestContext } from 'node:test'
import type pg from 'pg'
import { createLeases, type Leases, type LeasesOptions, type Store } from '../../../src/index.js'
import { type PostgresOptions, postgresStore } from '../../../src/stores/postgres.js'
import { type TcpProxy, tcpProxy } from '../../../src/verification/faults/index.js'
import { withLongTimeout } from '../core/long-timeout.js'
import { type PostgresServer, postgresServer } from '../servers/postgres.js'
import { TRUST_RESTART } from './harness.js'

type Cleanup = Pick<TestContext, 'after'>

export class PostgresFixture {
  readonly server: PostgresServer

  constructor(server: PostgresServer) {
    this.server = server
  }

  store(t: Cleanup, options: PostgresOptions = {}, config: pg.ClientConfig = {}): Store {
    const store = this.#store(options, config)
    t.after(() => store.close())
    return store
  }

  #store(options: PostgresOptions, config: pg.ClientConfig): Store {
    return postgresStore(() => this.server.client(config), { ...TRUST_RESTART, ...options })
  }

  leases(
    t: Cleanup,
    options: LeasesOptions = {},
    storeOptions: PostgresOptions = {},
    config: pg.ClientConfig = {},
  ): Leases {
    const leases = createLeases(this.#store(storeOptions, config), withLongTimeout(options, 30_000))
    t.after(() => leases.close().catch(() => {}))
    return leases
  }

  async proxy(t: Cleanup): Promise<TcpProxy> {
    const proxy = await tcpProxy({ port: this.server.port })
    t.after(() => proxy.close())
    return proxy
  }

  /** Runs a query as the superuser and returns its first value as a number. */
  async number(text: string): Promise<number> {
    return Number((await this.server.sql(text))[0])
  }
}

export async function postgresFixture(settings: readonly string[] = []): Promise<PostgresFixture> {
  const server = await postgresServer(settings)
  after(() => server.end())
  return new PostgresFixture(server)
}
