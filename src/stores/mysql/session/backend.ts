import type { Backend, Tables } from '../../sql-session/backend.js'
import type { SessionSettings } from '../../sql-session/options.js'
import { assertCommitsFinish } from '../../sql-session/stuck-commits.js'
import { describeError, errnoOf, isReadOnlyError, isServerLimit } from '../errors.js'
import { TABLE } from '../keys.js'
import { seesTable } from '../lock-kinds.js'
import { findSessionMismatches } from '../other-clients.js'
import { isLockConflict, sessionRecords } from '../records.js'
import { IS_COMMITTING, REPLICA_WATCH } from '../replication.js'
import { LEASES, PRUNED } from '../table/statements.js'
import { watchTables } from '../table-watch.js'
import { type MysqlConnect, open } from './driver.js'
import { ensureFenceTable, isFenceTableUnavailable } from './fences.js'
import { combine, lockOperations, MAX_CHECKS, readHolderId } from './queries.js'
import { inspectServer } from './server-info.js'

export const mysqlBackend = (connect: MysqlConnect, settings: SessionSettings): Backend => ({
  name: 'mysql',
  product: 'MySQL',
  // Checks share a statement with acquisitions, which the core holds back only while renewals are queued.
  tuning: { ...settings.connectTuning, maxRenewals: MAX_CHECKS, hasLimitedQueue: true },
  connectTimeoutMs: settings.connectTimeoutMs,
  open: (events) => open(connect, events),
  isServerError: (error) => errnoOf(error) !== null,
  describeError,
  tables: watchTables({ [TABLE]: 'tokens' }),
  isFenceTableUnavailable,
  isLockConflict,
  isServerLimit,
  endsSession: isReadOnlyError,
  combine,
  findHolder: (session, lock) => readHolderId(session, lock.id).then((pid) => (pid === null ? null : Number(pid))),
  async terminate(session, { pid }) {
    const text = `SELECT id AS a FROM information_schema.processlist WHERE id = ${pid} AND ${IS_COMMITTING}`
    if ((await session.run({ text })) !== '') return false
    await session.run({ text: `KILL ${pid}` })
    return true
  },
  commitWatch: settings.isFenced ? REPLICA_WATCH : null,
  records: sessionRecords,
  findMismatches: findSessionMismatches,
  async findTables(session) {
    const orLeases = `IF(${seesTable(PRUNED, LEASES)}, 'lease-table', 'none')`
    return (await session.run({ text: `SELECT IF(${seesTable(TABLE)}, 'token-table', ${orLeases}) AS a` })) as Tables
  },
  time: { text: 'SELECT FLOOR(UNIX_TIMESTAMP(NOW(3)) * 1000)' },

  async begin(session, connection) {
    await connection.connect()
    const server = await inspectServer(session, connection.pid, settings)
    session.begin(server, lockOperations(settings.isFenced), async (isRepair) => {
      if (server.hasWaitingCommits && settings.isFenced)
        await assertCommitsFinish(session, REPLICA_WATCH, settings.environment.clock)
      if (isRepair && settings.isFenced) await ensureFenceTable(session)
      return server
    })
  },

  configure: ({ setup, idleTimeoutMs }) => ({
    text: `SET SESSION wait_timeout = ${Math.ceil(idleTimeoutMs / 1_000)}${setup && `, ${setup}`}`,
  }),
})
