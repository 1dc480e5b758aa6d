import { type Backend, INITIAL_TTL_MS } from '../sql-session/backend.js'
import type { SessionSettings } from '../sql-session/options.js'
import { type MysqlConnect, open } from './driver.js'
import { describeError, ERRNO, errnoOf, isServerLimit } from './errors.js'
import { ensureFenceTable, isFenceTableUnavailable } from './fences.js'
import { lockOperations } from './queries.js'
import { isLockConflict, sessionRecords } from './records.js'
import { inspectServer, requireNamedLocks } from './server-info.js'

/** Overrides the server's defaults. A setting that the server does not support is skipped. */
const SETTINGS = [
  // UTC keeps UNIX_TIMESTAMP(NOW()) from going back when daylight saving time ends. Strict mode rejects a fencing token
  // that overflows its column instead of truncating it.
  "time_zone = '+00:00', sql_mode = 'STRICT_ALL_TABLES,NO_ENGINE_SUBSTITUTION', autocommit = 1",
  // Limits waits for the fence table, which delay renewals on the same connection.
  'lock_wait_timeout = 1, innodb_lock_wait_timeout = 1',
  // A statement timeout would interrupt a blocking GET_LOCK.
  'max_statement_time = 0',
  'max_execution_time = 0',
]

export const mysqlBackend = (connect: MysqlConnect, settings: SessionSettings): Backend => ({
  name: 'mysql',
  product: 'MySQL',
  // Checks take turns with acquisitions, which the core holds back only while renewals are queued.
  tuning: { maxRenewals: 512 },
  connectTimeoutMs: settings.connectTimeoutMs,
  open: (events) => open(connect, events),
  isServerError: (error) => errnoOf(error) !== null,
  describeError,
  isFenceTableUnavailable,
  isLockConflict,
  isServerLimit,
  records: sessionRecords,
  time: { text: 'SELECT FLOOR(UNIX_TIMESTAMP(NOW(3)) * 1000)' },

  async begin(session, connection) {
    await connection.connect()
    await requireNamedLocks(session)
    for (const setting of SETTINGS)
      await session.run({ text: `SET SESSION ${setting}` }).catch((error) => {
        if (errnoOf(error.cause) !== ERRNO.unknownVariable) throw error
      })
    const server = await inspectServer(session, connection.pid, settings)
    session.begin(server, lockOperations(settings.isFenced), async () => {
      if (settings.isFenced) await ensureFenceTable(session)
      return server
    })
    if (!server.refusal) session.coverTtl(INITIAL_TTL_MS)
  },

  setIdleTimeout: (ms) => ({ text: `SET SESSION wait_timeout = ${Math.ceil(ms / 1_000)}` }),
})
