import { SeededRandom } from '../../src/verification/simulation/index.js'
import { zookeeperServer } from '../../test/support/servers/zookeeper.js'
import { fuzz } from '../../test/support/zookeeper/fuzz.js'

export const summary = '[seed]: sends 100,000 corrupt responses to the ZooKeeper client'

export async function run([seed = `${Date.now()}`]: readonly string[]): Promise<void> {
  const server = await zookeeperServer()
  const random = new SeededRandom(seed)
  console.log(`seed ${seed}`)
  const { ends, grownMib, slowestMs } = await fuzz(server, 100_000, () => random.next()).finally(() => server.end())
  console.log(`every request settled; slowest connection ${slowestMs.toFixed(0)} ms, growth ${grownMib.toFixed(0)} MiB`)
  for (const [end, count] of ends) console.log(`  ${count} × ${end}`)
}
