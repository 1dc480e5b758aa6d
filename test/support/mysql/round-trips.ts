/** Counts the requests of idle clients. The tests run on MariaDB and MySQL, with only the usual privileges. */
import assert from 'node:assert/strict'
import { before, describe, type TestContext, test } from 'node:test'
import { connect } from '../../../src/connect/index.js'
import { createLeases, type Leases } from '../../../src/index.js'
import { mysqlTableStore } from '../../../src/stores/mysql.js'
import { relay } from '../network/relay.js'
import type { MariadbServer } from '../servers/mariadb.js'
import { until } from '../waiting/until.js'

const OPTIONS = { ttlMs: 30_000, callTimeoutMs: 10_000, onWarning() {} }
/** A connection's first round trip ends with the server's greeting, and has no request. */
const GREETING = 1

export function roundTripTests(server: MariadbServer): void {
  const byUrl = (database: string, query: string) => (_t: TestContext, port: number) =>
    connect(`mysql://counted@127.0.0.1:${port}/${database}?${query}`, OPTIONS)
  const onPool = async (t: TestContext, port: number) => {
    const pool = server.pool({ port, user: 'counted', database: 'counted' })
    t.after(() => pool.end().catch(() => {}))
    return createLeases(mysqlTableStore(pool), OPTIONS)
  }

  describe('round trips', () => {
    before(() =>
      server.sql(
        'CREATE DATABASE counted',
        // A table store sends one more statement in a database that has had session locks.
        'CREATE DATABASE counted_sessions',
        'CREATE USER counted',
        'GRANT CREATE, SELECT, INSERT, UPDATE, DELETE ON counted.* TO counted',
        'GRANT CREATE, SELECT, INSERT, UPDATE, DELETE ON counted_sessions.* TO counted',
      ),
    )

    for (const [name, open, expected] of [
      [
        'session locks',
        byUrl('counted_sessions', 'locks=session&trust-restart=yes'),
        { first: 11, newKey: 3, usedKey: 3, once: 6 },
      ],
      ['a table by URL', byUrl('counted', 'locks=table'), { first: 11, newKey: 4, usedKey: 3, once: 6 }],
      ["a table on the application's pool", onPool, { first: 12, newKey: 5, usedKey: 4, once: 7 }],
    ] as const)
      test(`${name}: ${JSON.stringify(expected)}`, async (t) => {
        const sockets = new Set<unknown>()
        let trips = 0
        const proxy = await relay(
          server.port,
          (chunk, client) => client.write(chunk),
          (chunk, upstream) => {
            trips += sockets.has(upstream) ? 1 : 1 + GREETING
            sockets.add(upstream)
            upstream.write(chunk)
          },
        )
        t.after(() => proxy.close())
        let keys = 0
        const newKey = () => `${name} ${keys++}`
        const count = async (operation: () => Promise<unknown>) => {
          const earlier = trips
          await operation()
          return trips - earlier
        }
        const once = async (leases: Leases) =>
          assert.ok((await leases.once(newKey(), { slot: 'a', history: false }, () => {})).ran)

        // Housekeeping can add requests to a measurement, so the lowest count is the operation's own.
        const lowest = { first: Infinity, newKey: Infinity, usedKey: Infinity, once: Infinity }
        const assertTakes = async (what: keyof typeof lowest, measure: () => Promise<number>) => {
          const isReached = async () => {
            lowest[what] = Math.min(lowest[what], await measure())
            return lowest[what] <= expected[what]
          }
          await until(`${what} takes ${expected[what]}`, isReached).catch(() => {})
          assert.equal(lowest[what], expected[what], what)
        }
        const withClient = async <T>(use: (leases: Leases) => Promise<T>) => {
          const leases = await open(t, proxy.port)
          return use(leases).finally(() => leases.close())
        }

        await withClient(async (leases) => {
          await once(leases)
          await assertTakes('newKey', () => count(() => leases.run(newKey(), () => {})))
          await assertTakes('usedKey', () => count(() => leases.run(name, () => {})))
          await assertTakes('once', () => count(() => once(leases)))
        })
        await assertTakes('first', () => withClient((leases) => count(() => leases.run(newKey(), () => {}))))
      })
  })
}
