/** Clients of the MySQL table store that log in as a user with only the documented privileges. */
import assert from 'node:assert/strict'
import { describe, test } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import type { Connection, Pool, PoolOptions } from 'mysql2/promise'
import type { Claim, HeldRef, Store } from '../../../src/store.js'
import { type MysqlQueryable, mysqlTableStore } from '../../../src/stores/mysql.js'
import { conformance } from '../../../src/verification/conformance/index.js'
import { plainClaim } from '../core/claims.js'
import { type MariadbServer, type MysqlFlavor, mysqlServer } from '../servers/mariadb.js'

export const call = { signal: new AbortController().signal }
export const unsafe = (message: RegExp) => ({ code: 'ERR_LEASE_UNSAFE', message })

export const claimOf = (name: string, owner: string, overrides: Partial<Claim> = {}): Claim =>
  plainClaim(owner, { key: { namespace: 'default', name }, ttlMs: 300_000, ...overrides })

export async function hold(store: Store, claim: Claim): Promise<HeldRef> {
  const outcome = await store.acquire(claim, call)
  assert.equal(outcome.kind, 'granted')
  return { ...claim, fence: outcome.fence, fenceFloor: 0n }
}

/** Returns only rows, as Prisma does. `intercept` can delay, replace or reject each statement. */
export const rowsOnly = (pool: Connection, intercept: (text: string) => string | Promise<string> = String) => ({
  async query(text: string) {
    const [rows] = await pool.query(await intercept(text))
    return Array.isArray(rows) ? rows : []
  },
})

export class TableFixture {
  readonly server: MariadbServer
  readonly #pools: Pool[] = []

  private constructor(server: MariadbServer) {
    this.server = server
  }

  static async start(flavor: MysqlFlavor): Promise<TableFixture> {
    const server = await mysqlServer(flavor, ['max-connections=500', 'performance-schema=OFF'])
    await server.sql('CREATE USER ordinary', 'GRANT CREATE, SELECT, INSERT, UPDATE, DELETE ON test.* TO ordinary')
    return new TableFixture(server)
  }

  /** Creates a pool that runs `setup` on each new connection. */
  pool(options: PoolOptions = {}, ...setup: string[]): Pool {
    const pool = this.server.pool({ user: 'ordinary', connectionLimit: 4, ...options })
    pool.pool.on('connection', (connection) => {
      for (const text of setup) connection.query(text, assert.ifError)
    })
    this.#pools.push(pool)
    return pool
  }

  /** Returns one pool per isolation level. They also differ in time zone, SQL mode, character set and row format. */
  variedPools(): Pool[] {
    const modes = this.server.flavor === 'mariadb' ? 'EMPTY_STRING_IS_NULL,SIMULTANEOUS_ASSIGNMENT,ORACLE' : 'ANSI'
    const variants: [string, string, PoolOptions][] = [
      [
        'READ UNCOMMITTED',
        "time_zone = '+13:00', sql_mode = 'NO_BACKSLASH_ESCAPES,ANSI_QUOTES'",
        { charset: 'latin1' },
      ],
      ['READ COMMITTED', "time_zone = '-12:00', sql_mode = '', sql_safe_updates = 1", { rowsAsArray: true }],
      ['REPEATABLE READ', `sql_mode = '${modes}'`, { nestTables: true, namedPlaceholders: true }],
      ['SERIALIZABLE', "sql_mode = 'TRADITIONAL'", { typeCast: false, charset: 'utf8mb4_turkish_ci' }],
    ]
    return variants.map(([level, settings, options]) =>
      this.pool(options, `SET SESSION TRANSACTION ISOLATION LEVEL ${level}`, `SET ${settings}`),
    )
  }

  async end(): Promise<void> {
    await Promise.allSettled(this.#pools.map((pool) => pool.end()))
    await this.server.end()
  }
}

/** Registers the conformance checks. Successive stores use successive clients. */
export function tableConformance(name: string, clients: readonly MysqlQueryable[]): void {
  let opened = 0
  const open = async () => mysqlTableStore(clients[opened++ % clients.length] as MysqlQueryable)
  describe(name, { concurrency: 1 }, async () => {
    const checks = new Map<string, () => Promise<void>>()
    await conformance({ name, test: (title, run) => checks.set(title, run), open, wait: sleep, ttlMs: 1_000 })
    // These have short timeouts, so they must not queue behind the others for a connection.
    const runsAlone = (title: string) => title.includes(': ambiguity: ')
    describe('concurrent', { concurrency: 8 }, () => {
      for (const [title, run] of checks) if (!runsAlone(title)) test(title, run)
    })
    for (const [title, run] of checks) if (runsAlone(title)) test(title, run)
  })
}
