/** etcd and ZooKeeper, with three members each. A majority always keeps its data, so no check is waived. */
import { join } from 'node:path'
import { type EtcdMember, etcdMembers } from '../servers/etcd.js'
import type { Peer } from '../servers/network.js'
import { remove, temporaryDirectory } from '../servers/process.js'
import { zookeeperEnsemble } from '../servers/zookeeper-ensemble.js'
import { delay, until } from '../time.js'
import { type Deployment, hostList, maxTtl, NO_ADDRESS, NO_TABLE, type ServerFault } from './deployment.js'
import type { Relayed, Replication } from './replication.js'

interface Member extends Peer {
  kill(): Promise<void>
}

interface Group<M extends Member> {
  readonly members: readonly M[]
  /** A new leader restarts the timeouts of all leases or sessions. */
  readonly graceMs: number
  isLeader(member: M): Promise<boolean>
  /** Resolves when the member serves requests. */
  start(member: M): Promise<void>
  /** The same, for a member that is running. */
  joined(member: M): Promise<void>
  startEmpty(member: M, leader: M): Promise<void>
}

async function leaderOf<M extends Member>({ members, isLeader }: Pick<Group<M>, 'members' | 'isLeader'>): Promise<M> {
  let leaders: M[] = []
  await until('the servers have one leader', async () => {
    const leads = await Promise.all(members.map((member) => isLeader(member).catch(() => false)))
    leaders = members.filter((_, index) => leads[index])
    return leaders.length === 1
  })
  return leaders[0] as M
}

export const consensusFaults = <M extends Member>(
  group: Group<M>,
  relayed: Relayed | undefined,
): Pick<Deployment, 'faults' | 'replication'> => ({
  faults: serverFaults(group),
  replication: relayed && replicationOf(group, relayed),
})

function replicationOf<M extends Member>(group: Group<M>, { network }: Relayed): Replication {
  const { members, graceMs, joined } = group
  const others = (leader: M) => members.filter((member) => member !== leader)
  return {
    network,
    acknowledgements: 1,
    waives: [],
    graceMs,
    prepare: () => Promise.all(members.map(joined)),
    groups: () => leaderOf(group).then((primary) => [{ primary, replicas: others(primary) }]),
    async isolate() {
      const leader = await leaderOf(group)
      return { minority: [leader], replace: () => leaderOf({ ...group, members: others(leader) }) }
    },
  }
}

function serverFaults<M extends Member>(group: Group<M>): Deployment['faults'] {
  const { members, graceMs, start, startEmpty } = group
  const leader = () => leaderOf(group)
  const killLeader = (restore: (old: M) => Promise<void>): ServerFault => ({
    graceMs,
    async inject() {
      const old = await leader()
      await old.kill()
      await leader()
      return () => restore(old)
    },
  })
  return {
    restart: {
      graceMs,
      async inject(_key, _random, downMs = 0) {
        await Promise.all(members.map((member) => member.kill()))
        await delay(downMs)
        await Promise.all(members.map(start))
        return undefined
      },
    },
    'restart-empty': killLeader(async (old) => startEmpty(old, await leader())),
    failover: killLeader(start),
    'clock-step': 'leases expire by the monotonic clock',
    'minority-down': {
      async inject(_key, random) {
        const member = random.chance(0.5) ? await leader() : (members[0] as M)
        await member.kill()
        await leader()
        return () => start(member)
      },
    },
    'open-transaction': NO_TABLE,
    'read-only': NO_ADDRESS,
  }
}

export async function launchEtcd(ttlMs: number, relayed?: Relayed): Promise<Deployment> {
  const home = temporaryDirectory('etcd')
  // The strict check would refuse to replace a member within five seconds of a restart.
  const members = await etcdMembers(home, 3, ['--strict-reconfig-check=false'], undefined, relayed?.network)
  const joined = async (member: EtcdMember) => {
    const canRead = async () => 'header' in (await member.post('kv/range', { key: btoa('ready') }))
    await until('etcd serves requests', async () => member.exited || canRead())
    if (member.exited) throw new Error(`etcd ended: ${member.log}`)
  }
  const start = (member: EtcdMember, ...args: string[]) => member.start(...args).then(() => joined(member))
  await Promise.all(members.map((member) => start(member)))
  return {
    urls: [`etcd://${hostList(members)}`],
    ttlMs,
    ...consensusFaults(
      {
        members,
        joined,
        graceMs: ttlMs,
        start: (member) => start(member),
        async isLeader(member) {
          const { leader, header } = await member.post('maintenance/status', {})
          return leader === (header as { member_id: string }).member_id
        },
        async startEmpty(member, leader) {
          await replaceEtcdMember(
            member,
            leader,
            members.filter((each) => each !== member),
          )
          remove(member.data)
          await start(member, '--initial-cluster-state=existing')
        },
      },
      relayed,
    ),
    end: () => Promise.all(members.map((member) => member.kill())).then(() => remove(home)),
  }
}

/** An etcd member without its data must rejoin under a new ID. */
async function replaceEtcdMember({ peerUrl }: EtcdMember, leader: EtcdMember, others: EtcdMember[]): Promise<void> {
  const idAt = async (source: EtcdMember) => {
    const { members } = await source.post('cluster/member/list', {})
    return (members as { ID: string; peerURLs: string[] }[]).find(({ peerURLs }) => peerURLs.includes(peerUrl))?.ID
  }
  const oldId = await idAt(leader)
  await until('the etcd member is replaced', async () => {
    const id = await idAt(leader)
    if (id === oldId) await leader.post('cluster/member/remove', { ID: id })
    else if (id === undefined) await leader.post('cluster/member/add', { peerURLs: [peerUrl] })
    return (await Promise.all(others.map(idAt))).every((each) => each !== undefined && each !== oldId)
  })
}

export async function launchZookeeper(ttlMs: number, relayed?: Relayed): Promise<Deployment> {
  const sessionMs = Math.ceil(1.5 * ttlMs)
  const settings = [`maxSessionTimeout=${Math.max(sessionMs, 1_000)}`, 'initLimit=80', 'syncLimit=20']
  const ensemble = await zookeeperEnsemble({ tickMs: 250, settings }, { network: relayed?.network })
  return {
    urls: [`zookeeper://${ensemble.servers}?${maxTtl(sessionMs)}`],
    ttlMs,
    sessionMs,
    ...consensusFaults(
      {
        members: ensemble.members,
        graceMs: sessionMs,
        isLeader: async (member) => (await member.mode()) === 'leader',
        start: (member) => member.start(),
        joined: (member) => until('the member serves requests', async () => (await member.mode()) !== 'none'),
        startEmpty(member) {
          remove(join(member.home, 'data'))
          return member.start()
        },
      },
      relayed,
    ),
    end: () => ensemble.end(),
  }
}
