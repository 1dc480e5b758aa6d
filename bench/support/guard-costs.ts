/** The round trips and the time of the SQL guards on each client, compared with the client's own transaction. */
import { createPool } from 'mysql2/promise'
import pg from 'pg'
import { SeededRandom } from '../../lab/simulation/index.js'
import { formatNumber, table } from '../../scripts/results/table.js'
import { CALLS, type Call, countRoundTrips, openCalls } from '../../test/support/orms/costs.js'
import { clientsOf } from '../../test/support/orms/guarded.js'
import { mysqlServer } from '../../test/support/servers/mariadb.js'
import { postgresServer } from '../../test/support/servers/postgres.js'
import { medianOf } from './median.js'

const SERVERS = { postgres: 'PostgreSQL', mariadb: 'MariaDB', mysql9: 'MySQL' } as const
const HEAD = ['Server', 'Client']
const SAMPLES = 300

type Database = Parameters<typeof openCalls>[0]

/** Returns a row for each client on each server. */
async function rowsOf(measure: (database: Database, name: string) => Promise<string[]>): Promise<string[][]> {
  const rows: string[][] = []
  for (const [flavor, title] of Object.entries(SERVERS)) {
    await using stack = new AsyncDisposableStack()
    const dialect = flavor === 'postgres' ? 'postgres' : 'mysql'
    const server = dialect === 'postgres' ? await postgresServer() : await mysqlServer(flavor)
    stack.defer(() => server.end())
    const { url } = server.database
    const pool = dialect === 'postgres' ? new pg.Pool({ connectionString: url }) : createPool(url)
    stack.defer(() => pool.end())
    const sql = async (statement: string) => {
      const result = await pool.query(statement)
      return [result.rows ?? result[0]].flat().map((row) => String(Object.values(row)[0]))
    }
    await sql('CREATE TABLE accounts (id INTEGER PRIMARY KEY, balance INTEGER NOT NULL)')
    for (const name of clientsOf(dialect)) {
      const client = name === 'the driver' ? { postgres: '`pg`', mysql: 'mysql2' }[dialect] : name
      rows.push([title, client, ...(await measure({ dialect, url, sql }, name))])
    }
  }
  return rows
}

export async function guardRoundTrips(): Promise<string> {
  const rows = await rowsOf(async (database, name) => Object.values(await countRoundTrips(database, name)).map(String))
  return table([...HEAD, 'Plain transaction', '`guard.advance()`', '`guard.write()`', '`guard.once()`'], rows)
}

/** The calls take turns in random order, so that noise affects all alike. */
export async function guardTimes(): Promise<string> {
  const rows = await rowsOf(async (database, name) => {
    await using calls = await openCalls(database, name)
    const random = new SeededRandom(name)
    const times: Record<Call, number[]> = { plain: [], advance: [], write: [], once: [] }
    for (let sample = 0; sample < SAMPLES; sample++)
      for (const left = [...CALLS]; left.length > 0;) {
        const [call] = left.splice(random.below(left.length), 1)
        const from = performance.now()
        await calls[call]()
        times[call].push(performance.now() - from)
      }
    const [plain, ...guarded] = CALLS.map((call) => medianOf(times[call]).median)
    return [formatNumber(plain), ...guarded.map((ms) => (ms / plain).toFixed(2))]
  })
  return table([...HEAD, 'plain transaction ms', 'advance() / plain', 'write() / plain', 'once() / plain'], rows)
}
