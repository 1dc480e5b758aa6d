import type { Backend } from '../../sql-session/backend.js'
import {
  codeOf,
  describeError,
  isPreparedStatementError,
  isServerLimit,
  markIfStarting,
  SQLSTATE,
  sqlStateOf,
} from '../errors.js'
import { failoverFindings, findPromotion } from '../failover.js'
import { SESSIONS } from '../keys.js'
import { HAS_COUNTER_OR_LEASE_TABLE, HAS_TOKEN_TABLE } from '../lock-kinds.js'
import { findSessionMismatches } from '../other-clients.js'
import { MARK_APPLY_SESSION, STANDBY_WATCH } from '../replication.js'
import { watchTables } from '../table-watch.js'
import { type Connect, open } from './driver.js'
import { STATEMENT_TIMEOUT } from './facts.js'
import { isFenceTableUnavailable, isLockTimeout, LOCK_WAIT_MS, timelineSeenAt } from './fences.js'
import type { Settings } from './options.js'
import { describeSharedSession } from './poolers.js'
import { combine, inspectLock, lockOperations, MAX_CHECKS } from './queries.js'
import { sessionRecords, sessionRunner } from './records.js'
import { inspectServer, type PostgresServerInfo, prepareToGrant, SERVER_TIME } from './server-info.js'
import { encodeName, setName } from './session-name.js'
import { turnOperation } from './turns.js'

export const postgresBackend = (connect: Connect, settings: Settings): Backend => ({
  name: 'postgres',
  product: 'PostgreSQL',
  tuning: { ...settings.connectTuning, maxRenewals: MAX_CHECKS, handsOver: true },
  connectTimeoutMs: settings.connectTimeoutMs,
  open: (events) => open(connect, events).catch((error) => Promise.reject(markIfStarting(error))),
  isServerError: (error) => sqlStateOf(error) !== null,
  describeError: (error) =>
    isPreparedStatementError(error) ? describeSharedSession(describeError(error)) : describeError(error),
  tables: watchTables(settings.schema, { fences: 'tokens' }),
  isFenceTableUnavailable,
  isLockConflict: isLockTimeout,
  endsSession: (error) => [SQLSTATE.readOnlyTransaction, SQLSTATE.idleSessionTimeout].includes(sqlStateOf(error) ?? ''),
  combine,
  isServerLimit,
  isLockTableFull: (error) => codeOf(error) === SQLSTATE.outOfMemory,
  findHolder: async (session, lock) => (await session.submit(inspectLock, lock)).holderPid,
  async terminate(session, { pid, serverTimeMs }) {
    // A pooler hands the backend to another client. Without one, a backend that reuses the ID has started later.
    if (settings.pooler) return true
    const result = await session.run({
      text: `select case when wait_event = 'SyncRep' then 'spared' else pg_terminate_backend(pid)::text end
        from pg_stat_activity
        where pid = ${pid} and floor(extract(epoch from backend_start) * 1000) <= ${serverTimeMs}`,
    })
    return result !== 'spared'
  },
  commitWatch: STANDBY_WATCH,
  records: (session) => sessionRecords(session, settings.schema),
  findMismatches(session, usage) {
    const { timeline } = session.server as PostgresServerInfo
    return findSessionMismatches(sessionRunner(session), { schema: settings.schema, timeline }, usage)
  },
  checkFailover: (session) => failoverFindings(sessionRunner(session), session.location),
  async findPromotion(session) {
    const { timeline } = session.server as PostgresServerInfo
    if (!settings.isFenced || timeline === null || timeline === 1) return undefined
    return findPromotion(sessionRunner(session), timelineSeenAt(settings.schema, timeline))
  },
  async findTables(session) {
    const text = `select json_build_array(${HAS_TOKEN_TABLE}, ${HAS_COUNTER_OR_LEASE_TABLE})::text`
    const [[hasTokenTable, hasLeaseTable] = []] = await sessionRunner(session).run<boolean[]>(text, [settings.schema])
    return hasTokenTable ? 'token-table' : hasLeaseTable ? 'lease-table' : 'none'
  },
  time: SERVER_TIME,

  async begin(session, connection) {
    await connection.connect()
    let server = await inspectServer(session, connection, settings)
    const operations = { ...lockOperations(server, settings), turn: turnOperation(server, settings) }
    session.begin(server, operations, async () => {
      server = await prepareToGrant(session, server, settings)
      return server
    })
    if (!server.refusal) session.setUp(sessionSetup(server.pid))
  },

  configure({ setup, idleTimeoutMs: ms, label }) {
    const parameters = {
      idle_session_timeout: ms,
      tcp_user_timeout: ms,
      tcp_keepalives_idle: Math.ceil(ms / 1_000),
      tcp_keepalives_interval: 1,
    }
    const text = Object.entries(parameters).map(([name, value]) => `set_config('${name}', '${value}', false)`)
    if (label !== undefined) text.push(setName(`'${encodeName(label)}'`))
    // Pgpool-II may send a lone `select` to a standby, which would leave the primary with the previous timeout.
    return { text: `${setup} set tcp_keepalives_count = 3; select ${text.join(', ')}` }
  },
})

/**
 * Overrides role and database defaults, and makes the session reachable by other holdfast processes. Plans are cached
 * because planning a batch takes about three times as long as executing it. Only a warning reveals that a commit has
 * not waited for the standby.
 */
const sessionSetup = (pid: number): string => `
  set client_min_messages = warning; set ${STATEMENT_TIMEOUT}; set lock_timeout = ${LOCK_WAIT_MS};
  set idle_in_transaction_session_timeout = 0;
  set plan_cache_mode = force_generic_plan; set jit = off;
  set default_transaction_isolation = 'read committed'; set default_transaction_read_only = off;
  select set_config('synchronous_commit', case when current_setting('synchronous_commit') in ('off', 'local')
    then 'on' else current_setting('synchronous_commit') end, false);
  listen holdfast_${pid}; select pg_try_advisory_lock_shared(${SESSIONS}), ${MARK_APPLY_SESSION};`
