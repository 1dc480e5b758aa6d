import { mariadbServer } from '../../test/support/servers/mariadb.js'
import { postgresServer } from '../../test/support/servers/postgres.js'
import { cutOff, type Database, freedWithinMs, measureTakeovers } from '../../test/support/sql-session/takeover.js'

export const summary =
  'takeover from killed and unreachable holders on PostgreSQL and MariaDB: [KILLS, 20] [CUTS, 5] [postgres|mysql]'

/** `holdfast run` takes longer, because its watchdog must first kill the command and confirm that it is gone. */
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
    const gaps = (await measureTakeovers(database, kind, kills)).sort((a, b) => a - b)
    const shown = [0, gaps.length >> 1, gaps.length - 1].map((at) => gaps[at]?.toFixed(0)).join(' / ')
    console.log(
      `${kind.padEnd(8)} ${gaps.length} kills: takeover min / median / max ${shown} ms (limit ${BOUND_MS[kind]})`,
    )
    if (!((gaps.at(-1) ?? Number.NaN) <= BOUND_MS[kind])) throw new Error(`${kind}: later than ${BOUND_MS[kind]} ms`)
  }
  for (let number = 0; number < cuts; number++) {
    const { by, stoppedMs, nextMs } = await cutOff(database, TTL_MS, true)
    const bound = freedWithinMs(TTL_MS, database.kind)
    console.log(
      `isolated by ${by}, TTL ${TTL_MS} ms: lost after ${stoppedMs.toFixed(0)} ms, ` +
        `taken over after ${nextMs.toFixed(0)} ms (limit ${bound})`,
    )
    if (!(stoppedMs < nextMs)) throw new Error('two holders overlapped')
    if (nextMs > bound) throw new Error(`the takeover took longer than ${bound} ms`)
  }
}
