import type { Backend, Statement } from '../sql-session/backend.js'
import type { SessionSettings } from '../sql-session/options.js'
import { type MysqlConnect, open } from './client.js'
import { numberOf, textOf } from './errors.js'
import { lacksFences, needFences } from './fences.js'
import { questionsOf } from './questions.js'
import { inspectServer } from './server-life.js'

/** What the bounds of a session are set for at first. */
const SHORTEST_REACH_MS = 1_000

/** Whatever the user's, or the server's, own settings are. Not every server knows all of them. */
const SETTINGS = [
  // Strict: a fence that has no room in its column is refused, not cut.
  "time_zone = '+00:00', sql_mode = 'STRICT_ALL_TABLES,NO_ENGINE_SUBSTITUTION', autocommit = 1",
  // For the table of fences. Heartbeats wait behind that.
  'lock_wait_timeout = 1, innodb_lock_wait_timeout = 1',
  // A wait for a lock is a statement.
  'max_statement_time = 0',
  'max_execution_time = 0',
]
const UNKNOWN_VARIABLE = 1193

export const mysqlBackend = (connect: MysqlConnect, settings: SessionSettings): Backend => ({
  name: 'mysql',
  product: 'MySQL',
  connectTimeoutMs: settings.connectTimeoutMs,
  open: (events) => open(connect, events),
  isAnswer: (error) => numberOf(error) !== null,
  textOf,
  lacksFences,
  time: { text: 'SELECT FLOOR(UNIX_TIMESTAMP(NOW(3)) * 1000)' },

  async begin(session, wire) {
    await wire.connect()
    const run = (statement: Statement) => session.run(statement)
    for (const setting of SETTINGS)
      await run({ text: `SET SESSION ${setting}` }).catch((error) => {
        if (numberOf(error.cause) !== UNKNOWN_VARIABLE) throw error
      })
    const life = await inspectServer(run, wire.place, wire.pid, settings)
    session.begin(life, questionsOf(session, settings.isFenced), async (before) => {
      if (settings.isFenced) await needFences(run, wire.place)
      return before
    })
    if (!life.refusal) session.reach(SHORTEST_REACH_MS)
  },

  silence: (ms) => ({ text: `SET SESSION wait_timeout = ${Math.ceil(ms / 1_000)}` }),
})
