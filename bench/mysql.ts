import { mariadbServer } from '../test/support/servers/mariadb.js'
import { MYSQL } from './contestants/mysql.js'
import { type Compared, handoff, uncontended } from './support/databases.js'
import { quickOrRounds } from './support/quick-or-rounds.js'

export const summary = 'MariaDB leases compared with plain GET_LOCK: [--quick] [ROUNDS, 5]'

const PAIR: Compared = ['mysql-raw', 'mysql-holdfast']

export async function run(args: readonly string[]): Promise<void> {
  const { isQuick, rounds, ms } = quickOrRounds(args)
  const server = await mariadbServer(['max-connections=500'])
  try {
    console.log('Compare figures only within one run.\n')
    for (const { name, note } of Object.values(MYSQL)) console.log(`- ${name}: ${note}`)
    for (const inFlight of [1, 16, 256]) await uncontended(server, PAIR, inFlight, rounds, ms)
    for (const waiters of isQuick ? [8] : [8, 64]) await handoff(server, PAIR, waiters, rounds, 2 * ms)
  } finally {
    await server.end()
  }
}
