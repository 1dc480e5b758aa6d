import { mariadbServer } from '../../test/support/servers/mariadb.js'
import { postgresServer } from '../../test/support/servers/postgres.js'
import { cutOff, type Database, freedWithinMs, takeOvers } from '../../test/support/sql-session/take-over.js'

export const summary =
  'PostgreSQL and MariaDB: kill -9 of a holder, and a host that vanishes: when the next one holds: [KILLS, 20] [CUTS, 5] [postgres|mysql]'

/** A command that holdfast ran is killed first, and looked for once more, before its lease can be another's. */
const BOUND_MS = { library: 250, run: 1_000 }
const TTL_MS = 3_000
const SERVERS = {
  postgres: () => postgresServer(['listen_addresses=*']),
  mysql: () => mariadbServer(['bind-address=0.0.0.0']),
}

export async function run([kills = '20', cuts = '5', only]: readonly string[]): Promise<void> {
  for (const [name, open] of Object.entries(SERVERS)) {
    if (only !== undefined && only !== name) continue
    const server = await open()
    try {
      console.log(name)
      await measure(server.database, Number(kills), Number(cuts))
    } finally {
      await server.end()
    }
  }
}

async function measure(database: Database, kills: number, cuts: number): Promise<void> {
  for (const kind of ['library', 'run'] as const) {
    const gaps = (await takeOvers(database, kind, kills)).sort((a, b) => a - b)
    const shown = [0, gaps.length >> 1, gaps.length - 1].map((at) => gaps[at]?.toFixed(0)).join(' / ')
    console.log(
      `${kind.padEnd(8)} ${gaps.length} kills: the next holds after best / median / worst ${shown} ms (bound ${BOUND_MS[kind]})`,
    )
    if (!((gaps.at(-1) ?? Number.NaN) <= BOUND_MS[kind])) throw new Error(`${kind}: later than ${BOUND_MS[kind]} ms`)
  }
  for (let number = 0; number < cuts; number++) {
    const { by, stoppedMs, nextMs } = await cutOff(database, TTL_MS, true)
    const bound = freedWithinMs(TTL_MS, database.kind)
    console.log(
      `cut off by ${by}, TTL ${TTL_MS} ms: its holder stopped after ${stoppedMs.toFixed(0)} ms, the next one holds after ${nextMs.toFixed(0)} ms (bound ${bound})`,
    )
    if (!(stoppedMs < nextMs)) throw new Error('two at once')
    if (nextMs > bound) throw new Error('freed too late')
  }
}
