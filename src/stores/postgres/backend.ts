import { type Backend, INITIAL_TTL_MS } from '../sql-session/backend.js'
import { type Connect, open } from './driver.js'
import { codeOf, describeError, isServerLimit, SQLSTATE, sqlStateOf } from './errors.js'
import { LOCK_TIMEOUT } from './facts.js'
import { isFenceTableUnavailable } from './fences.js'
import { SESSIONS } from './keys.js'
import type { Settings } from './options.js'
import { describeSharedSession, isPreparedStatementError } from './poolers.js'
import { lockOperations, MAX_CHECKS } from './queries.js'
import { sessionRecords } from './records.js'
import { inspectServer, prepareToGrant, SERVER_TIME } from './server-info.js'

export const postgresBackend = (connect: Connect, settings: Settings): Backend => ({
  name: 'postgres',
  product: 'PostgreSQL',
  tuning: { maxRenewals: MAX_CHECKS },
  connectTimeoutMs: settings.connectTimeoutMs,
  open: (events) => open(connect, events),
  isServerError: (error) => sqlStateOf(error) !== null,
  describeError: (error) =>
    isPreparedStatementError(error) ? describeSharedSession(describeError(error)) : describeError(error),
  isFenceTableUnavailable,
  isLockConflict: (error) => sqlStateOf((error as Error).cause) === SQLSTATE.lockNotAvailable,
  isServerLimit,
  isLockTableFull: (error) => codeOf(error) === SQLSTATE.outOfMemory,
  records: (session) => sessionRecords(session, settings.schema),
  time: SERVER_TIME,

  async begin(session, connection) {
    await connection.connect()
    let server = await inspectServer(session, connection, settings)
    session.begin(server, lockOperations(server, settings), async () => {
      server = await prepareToGrant(session, server, settings)
      return server
    })
    if (server.refusal) return
    session.coverTtl(INITIAL_TTL_MS)
    await session.run({ text: sessionSetup(server.pid) })
  },

  setIdleTimeout(ms) {
    const parameters = {
      idle_session_timeout: ms,
      tcp_user_timeout: ms,
      tcp_keepalives_idle: Math.ceil(ms / 1_000),
      tcp_keepalives_interval: 1,
      tcp_keepalives_count: 3,
    }
    const text = Object.entries(parameters).map(([name, value]) => `set_config('${name}', '${value}', false)`)
    return { text: `select ${text.join(', ')}` }
  },

  setLabel: (label) => ({
    text: "select set_config('application_name', $1, false)",
    values: [label.replace(/[^ -~]/g, '?').slice(0, 63)],
  }),
})

/**
 * Overrides role and database defaults, and makes the session reachable by other holdfast processes. Plans are cached
 * because planning a batch takes about three times as long as executing it.
 */
const sessionSetup = (pid: number): string => `
  set client_min_messages = error; set ${LOCK_TIMEOUT}; set idle_in_transaction_session_timeout = 0;
  set plan_cache_mode = force_generic_plan; set jit = off;
  set default_transaction_isolation = 'read committed'; set default_transaction_read_only = off;
  select set_config('synchronous_commit', case when current_setting('synchronous_commit') in ('off', 'local')
    then 'on' else current_setting('synchronous_commit') end, false);
  listen holdfast_${pid}; select pg_try_advisory_lock_shared(${SESSIONS})`
