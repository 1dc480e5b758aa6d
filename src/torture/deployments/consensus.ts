/** etcd and ZooKeeper, with three members each. A majority always keeps its data, so no check is waived. */
import { join } from 'node:path'
import { type EtcdMember, etcdMembers } from '../servers/etcd.js'
import { remove, temporaryDirectory } from '../servers/process.js'
import { zookeeperEnsemble } from '../servers/zookeeper-ensemble.js'
import { delay, until } from '../time.js'
import { type Deployment, hostList, maxTtl, NO_ADDRESS, NO_TABLE, type ServerFault } from './deployment.js'

interface Member {
  kill(): Promise<void>
}

interface Group<M extends Member> {
  readonly members: readonly M[]
  /** A new leader restarts the timeouts of all leases or sessions. */
  readonly graceMs: number
  isLeader(member: M): Promise<boolean>
  /** Resolves when the member serves requests. */
  start(member: M): Promise<void>
  startEmpty(member: M, leader: M): Promise<void>
}

export function consensusFaults<M extends Member>(group: Group<M>): Deployment['faults'] {
  const { members, graceMs, isLeader, start, startEmpty } = group
  const leader = async () => {
    let index = -1
    await until('the servers have a leader', async () => {
      index = (await Promise.all(members.map((member) => isLeader(member).catch(() => false)))).indexOf(true)
      return index !== -1
    })
    return members[index] as M
  }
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

export async function launchEtcd(ttlMs: number): Promise<Deployment> {
  const home = temporaryDirectory('etcd')
  // The strict check would refuse to replace a member within five seconds of a restart.
  const members = await etcdMembers(home, 3, ['--strict-reconfig-check=false'])
  const start = async (member: EtcdMember, ...args: string[]) => {
    await member.start(...args)
    const canRead = async () => 'header' in (await member.post('kv/range', { key: btoa('ready') }))
    await until('etcd serves requests', async () => member.exited || canRead())
    if (member.exited) throw new Error(`etcd ended: ${member.log}`)
  }
  await Promise.all(members.map((member) => start(member)))
  return {
    urls: [`etcd://${hostList(members)}`],
    ttlMs,
    faults: consensusFaults({
      members,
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
    }),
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

export async function launchZookeeper(ttlMs: number): Promise<Deployment> {
  const sessionMs = Math.ceil(1.5 * ttlMs)
  const settings = [`maxSessionTimeout=${Math.max(sessionMs, 1_000)}`, 'initLimit=80', 'syncLimit=20']
  const ensemble = await zookeeperEnsemble({ tickMs: 250, settings })
  return {
    urls: [`zookeeper://${ensemble.servers}?${maxTtl(sessionMs)}`],
    ttlMs,
    sessionMs,
    faults: consensusFaults({
      members: ensemble.members,
      graceMs: sessionMs,
      isLeader: async (member) => (await member.mode()) === 'leader',
      start: (member) => member.start(),
      startEmpty(member) {
        remove(join(member.home, 'data'))
        return member.start()
      },
    }),
    end: () => ensemble.end(),
  }
}
