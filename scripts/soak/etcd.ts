import { underFailover } from '../../test/support/etcd/failover.js'
import { killed, partition, released } from '../../test/support/etcd/take-over.js'
import { type EtcdCluster, etcdCluster } from '../../test/support/servers/etcd.js'

export const summary =
  'etcd: kill -9 and silent partition of a holder, a leader killed, all members restarted in turn: [KILLS, 20] [CUTS, 20]'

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
  const releases = await released(cluster, 200)
  console.log(
    `released: the next one holds after best / median / worst ${spread(releases)} ms, ${releases.length} times`,
  )
  const gaps: number[] = []
  for (let number = 0; number < kills; number++) gaps.push(...(await killed(cluster, TTL_MS, 1)))
  console.log(
    `killed with -9, TTL ${TTL_MS} ms: the next one holds after ${spread(gaps)} ms, ${kills} times (bound ${TTL_MS + 1_000})`,
  )
  if (Math.max(...gaps) > TTL_MS + 1_000) throw new Error('too late')
  for (let number = 0; number < cuts; number++) {
    const { stoppedMs, freedMs } = await partition(cluster, TTL_MS)
    console.log(
      `cut off: stopped believing after ${stoppedMs.toFixed(0)} ms, the next one holds after ${freedMs.toFixed(0)} ms`,
    )
    if (!(stoppedMs < freedMs)) throw new Error('two at once')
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
  for (const [what, ttlMs, strike, mustHold] of [
    ['the leader is killed', 15_000, killLeader, true],
    ['the leader is killed', 6_000, killLeader, false],
    ['all members are restarted in turn', 15_000, restartAll, true],
  ] as const) {
    const { lost, doubled, backwards, acquired } = await underFailover(cluster, ttlMs, strike)
    console.log(
      `${what}, TTL ${ttlMs} ms: of 20 leases ${lost} lost; ${acquired} acquisitions besides, ${doubled} at once with another, ${backwards} fences that did not grow`,
    )
    if (doubled + backwards > 0 || (mustHold && lost > 0)) throw new Error('the promise is broken')
  }
}
