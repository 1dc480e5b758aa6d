import { underFailover } from '../../test/support/etcd/failover.js'
import { measureHandoffs, measureTakeovers, partition } from '../../test/support/etcd/takeover.js'
import { type EtcdCluster, etcdCluster } from '../../test/support/servers/etcd.js'

export const summary = 'etcd: killed and partitioned holders, leader failure, rolling restart: [KILLS, 20] [CUTS, 20]'

const TTL_MS = 2_000

const spread = (values: readonly number[]): string => {
  const sorted = [...values].sort((a, b) => a - b)
  return [0, sorted.length >> 1, sorted.length - 1].map((at) => sorted[at]?.toFixed(0)).join(' / ')
}

export async function run([kills = '20', cuts = '20']: readonly string[]): Promise<void> {
  const one = await etcdCluster({ syncs: true })
  try {
    await oneMember(one, Number(kills), Number(cuts))
  } finally {
    await one.end()
  }
  const three = await etcdCluster({ members: 3, syncs: true })
  try {
    await threeMembers(three)
  } finally {
    await three.end()
  }
}

async function oneMember(cluster: EtcdCluster, kills: number, cuts: number): Promise<void> {
  const releases = await measureHandoffs(cluster, 200)
  console.log(`handoff after release (min / median / max): ${spread(releases)} ms, ${releases.length} runs`)
  const gaps: number[] = []
  for (let number = 0; number < kills; number++) gaps.push(...(await measureTakeovers(cluster, TTL_MS, 1)))
  console.log(`takeover after SIGKILL, TTL ${TTL_MS} ms: ${spread(gaps)} ms, ${kills} runs (limit ${TTL_MS + 1_000})`)
  if (Math.max(...gaps) > TTL_MS + 1_000) throw new Error('a takeover exceeded the limit')
  for (let number = 0; number < cuts; number++) {
    const { stoppedMs, freedMs } = await partition(cluster, TTL_MS)
    console.log(`partition: lease lost after ${stoppedMs.toFixed(0)} ms, taken over after ${freedMs.toFixed(0)} ms`)
    if (!(stoppedMs < freedMs)) throw new Error('two clients held the key at the same time')
  }
}

async function threeMembers(cluster: EtcdCluster): Promise<void> {
  const killLeader = async () => {
    const leader = await cluster.leader()
    await leader.kill()
    await new Promise((resolve) => setTimeout(resolve, 5_000))
    await leader.start()
    await cluster.ready()
  }
  const restartAll = async () => {
    for (const member of cluster.members) {
      await member.stop()
      await member.start()
      await cluster.ready()
    }
  }
  for (const [what, ttlMs, injectFault, mustHold] of [
    ['the leader is killed', 15_000, killLeader, true],
    ['the leader is killed', 6_000, killLeader, false],
    ['rolling restart', 15_000, restartAll, true],
  ] as const) {
    const { lost, overlaps, backwards, acquired } = await underFailover(cluster, ttlMs, injectFault)
    console.log(
      `${what}, TTL ${ttlMs} ms: ${lost} of 20 leases lost; ${acquired} contended acquisitions, ` +
        `${overlaps} overlaps, ${backwards} fencing tokens out of order`,
    )
    if (overlaps + backwards > 0 || (mustHold && lost > 0)) throw new Error('a lease guarantee was violated')
  }
}
