import { etcdCluster } from '../test/support/servers/etcd.js'
import { ETCD } from './contestants/etcd.js'
import { type Compared, crash, handoff, uncontended } from './support/databases.js'
import { installPeers } from './support/peers.js'
import { quickOrRounds } from './support/quick-or-rounds.js'

export const summary = 'etcd leases compared with etcd3, etcdctl and the standard recipe: [--quick] [ROUNDS, 5]'

const LIBRARIES: Compared = ['etcd-recipe', 'etcd-holdfast', 'etcd-lock']
const WITH_ETCDCTL: Compared = [...LIBRARIES, 'etcd-etcdctl']

export async function run(args: readonly string[]): Promise<void> {
  const { isQuick, rounds, ms } = quickOrRounds(args)
  installPeers()
  const cluster = await etcdCluster({ syncs: true })
  try {
    console.log('Compare figures only within one run.\n')
    for (const { name, note } of Object.values(ETCD)) console.log(`- ${name}: ${note}`)
    await uncontended(cluster, WITH_ETCDCTL, 1, rounds, ms)
    await uncontended(cluster, LIBRARIES, 16, rounds, ms)
    // With this many in flight, one lease can take over a second, and a sample must span several.
    await uncontended(cluster, LIBRARIES, 256, rounds, isQuick ? ms : 5 * ms)
    for (const waiters of isQuick ? [8] : [8, 64])
      await handoff(cluster, waiters === 8 ? WITH_ETCDCTL : LIBRARIES, waiters, rounds, 2 * ms)
    await crash(cluster, LIBRARIES, isQuick ? 1 : 2)
  } finally {
    await cluster.end()
  }
}
