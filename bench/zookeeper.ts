import { zookeeperServer } from '../test/support/servers/zookeeper.js'
import { ZOOKEEPER } from './contestants/zookeeper.js'
import { type Compared, crash, handoff, uncontended } from './support/databases.js'
import { installPeers } from './support/peers.js'
import { quickOrRounds } from './support/quick-or-rounds.js'

export const summary = 'ZooKeeper leases compared with the standard recipe: [--quick] [ROUNDS, 5]'

const PAIR: Compared = ['zookeeper-recipe', 'zookeeper-holdfast']

export async function run(args: readonly string[]): Promise<void> {
  const { isQuick, rounds, ms: half } = quickOrRounds(args)
  const ms = 2 * half
  installPeers()
  const server = await zookeeperServer({ heapMib: 512, syncs: true })
  try {
    console.log('Compare figures only within one run.\n')
    for (const { name, note } of Object.values(ZOOKEEPER)) console.log(`- ${name}: ${note}`)
    for (const inFlight of [1, 16, 256]) await uncontended(server, PAIR, inFlight, rounds, ms)
    for (const waiters of isQuick ? [8] : [8, 64]) await handoff(server, PAIR, waiters, rounds, 2 * ms)
    await crash(server, PAIR, isQuick ? 1 : 2)
  } finally {
    await server.end()
  }
}
