/** The conformance harness for PostgreSQL. */
import { setTimeout as sleep } from 'node:timers/promises'
import { lockOf } from '../../../src/stores/postgres/keys.js'
import { type PostgresOptions, postgresStore } from '../../../src/stores/postgres.js'
import type { Harness } from '../../../src/verification/conformance/index.js'
import type { PostgresServer } from '../servers/postgres.js'
import { lostReply } from '../sql-session/lost-reply.js'

/** Test servers have just started, so skip the restart grace period. */
export const TRUST_RESTART: PostgresOptions = { trustRestart: true }

export function postgresHarness(
  name: string,
  server: PostgresServer,
  options: PostgresOptions = {},
  port = server.port,
  login: { readonly user?: string; readonly database?: string; readonly pipeline?: boolean } = {},
): Omit<Harness, 'test'> {
  const given = { ...TRUST_RESTART, ...options }
  const admin = server.client()
  const ready = admin.connect()
  return {
    name,
    open: async () => postgresStore(() => server.client({ ...login, port }), given),
    wait: (ms) => sleep(ms),
    async truth(key) {
      await ready
      const { id } = lockOf(key)
      const text = `select count(*)::int as held from pg_locks where locktype = 'advisory' and granted and objsubid = 1
        and (classid::bigint << 32) | objid::bigint = $1::bigint`
      const { rows } = await admin.query(text, [id])
      return rows[0].held === 0 ? null : {}
    },
    lostReply: () => lostReply(port, (proxy) => postgresStore(() => server.client({ ...login, port: proxy }), given)),
  }
}
