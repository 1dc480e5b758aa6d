import type { Backend, Statement } from '../sql-session/backend.js'
import { type Connect, open } from './client.js'
import { sqlStateOf, textOf } from './errors.js'
import { lacksFences } from './fences.js'
import { SESSIONS } from './lock.js'
import type { Settings } from './options.js'
import { questionsOf } from './questions.js'
import { inspectServer, prepareToGrant } from './server-life.js'
import { stepsOf } from './steps.js'

/** What the bounds of a session are set for at first. */
const SHORTEST_REACH_MS = 1_000

export const postgresBackend = (connect: Connect, settings: Settings): Backend => ({
  name: 'postgres',
  product: 'PostgreSQL',
  connectTimeoutMs: settings.connectTimeoutMs,
  open: (events) => open(connect, events),
  isAnswer: (error) => sqlStateOf(error) !== null,
  textOf,
  lacksFences,
  time: { text: 'select floor(extract(epoch from clock_timestamp()) * 1000)' },

  async begin(session, wire) {
    await wire.connect()
    const run = (statement: Statement) => session.run(statement)
    let life = await inspectServer(run, wire.place, wire.pid, settings)
    session.begin(life, questionsOf(session, stepsOf(life.timeline, settings.isFenced)), async () => {
      life = await prepareToGrant(run, wire.place, life, settings)
      return life
    })
    if (life.refusal) return
    session.reach(SHORTEST_REACH_MS)
    await session.run({ text: beginning(life.pid) })
  },

  silence(ms) {
    const given = {
      idle_session_timeout: ms,
      tcp_user_timeout: ms,
      tcp_keepalives_idle: Math.ceil(ms / 1_000),
      tcp_keepalives_interval: 1,
      tcp_keepalives_count: 3,
    }
    const text = Object.entries(given).map(([name, value]) => `set_config('${name}', '${value}', false)`)
    return { text: `select ${text.join(', ')}` }
  },

  introduce: (label) => ({
    text: "select set_config('application_name', $1, false)",
    values: [label.replace(/[^ -~]/g, '?').slice(0, 63)],
  }),
})

/** Whatever the user's, or the database's, own settings are. */
const beginning = (pid: number): string => `
  set client_min_messages = error; set lock_timeout = 1000; set idle_in_transaction_session_timeout = 0;
  set plan_cache_mode = force_generic_plan; set jit = off;
  set default_transaction_isolation = 'read committed'; set default_transaction_read_only = off;
  select set_config('synchronous_commit', case when current_setting('synchronous_commit') in ('off', 'local') then 'on' else current_setting('synchronous_commit') end, false);
  listen holdfast_${pid}; select pg_try_advisory_lock_shared(${SESSIONS})`
