/** An ensemble that loses its leader, and then each member in turn, while leases are held and asked for. */
import { setTimeout as sleep } from 'node:timers/promises'
import { createLeases } from '../../../src/index.js'
import { getData } from '../../../src/stores/zookeeper/client/messages.js'
import { keyPath } from '../../../src/stores/zookeeper/keys.js'
import { type ZookeeperOptions, zookeeperStore } from '../../../src/stores/zookeeper.js'
import type { ZookeeperEnsemble } from '../servers/zookeeper-ensemble.js'
import { rawClient } from './raw.js'

export interface Outage {
  /** Why leases ended that nobody let go of. */
  readonly lost: readonly string[]
  /** How often a key was granted while it was held. */
  readonly doubled: number
  /** Of the keys that are taken again and again meanwhile. */
  readonly fencesGrow: boolean
  /** Of those that held from the beginning to the end. */
  readonly sessions: number
  /** The longest time without a grant of a free key, after the end of the leader. */
  readonly longestGapMs: number
  readonly turns: number
}

/** `count` leases, each of a client of its own, with the default time-out. After the leader's end so many members are restarted. */
export async function outage(
  ensemble: ZookeeperEnsemble,
  given: ZookeeperOptions,
  count: number,
  restarts = ensemble.members.length,
): Promise<Outage> {
  const open = () => createLeases(zookeeperStore({ ...given, sessionTimeoutMs: 15_000 }), { ttlMs: 15_000 })
  const clients = Array.from({ length: count }, open)
  const root = `${given.servers.replace(/^[^/]*/, '')}/holdfast`
  const ownersOf = async () => {
    const [member] = ensemble.members
    if (!member) throw new Error('no member')
    const admin = await rawClient(member, given.auth)
    const owners = clients.map(async (_, number) => {
      const folder = keyPath(root, { namespace: 'default', name: `held ${number}` })
      const [node] = await admin.children(folder)
      return (await admin.ask(getData(`${folder}/${node}`))).stat.ephemeralOwner
    })
    return Promise.all(owners).finally(() => admin.close())
  }
  const leases = await Promise.all(clients.map((each, number) => each.acquire(`held ${number}`)))
  const before = await ownersOf()

  const contenders = [open(), open()]
  const fences: bigint[] = []
  let [doubled, holders, longestGapMs, isOver] = [0, 0, 0, false]
  let freeAt = performance.now()
  const contend = contenders.map(async (each) => {
    while (!isOver) {
      // Servers that cannot be reached are an error at once.
      const lease = await each.acquire('wanted', { waitMs: 60_000 }).catch(() => null)
      if (!lease) {
        await sleep(50)
        continue
      }
      if (holders++ > 0 && !lease.signal.aborted) doubled++
      longestGapMs = Math.max(longestGapMs, performance.now() - freeAt)
      fences.push(lease.fence)
      await sleep(50)
      holders--
      await lease.release().catch(() => {})
      freeAt = performance.now()
    }
  })
  const intruders = async () => {
    const stranger = open()
    const tries = clients.map((_, number) => stranger.tryAcquire(`held ${number}`).catch(() => null))
    doubled += (await Promise.all(tries)).filter((lease) => lease !== null).length
    await stranger.close()
  }

  const leader = await ensemble.leader()
  await leader.kill()
  await intruders()
  await leader.start()
  for (const member of ensemble.members.slice(0, restarts)) {
    await member.stop()
    await member.start()
  }
  await intruders()
  isOver = true
  await Promise.all(contend)
  const lost = leases.flatMap(({ signal }) => (signal.aborted ? [String(signal.reason)] : []))
  const after = await ownersOf()
  await Promise.all(leases.map((lease) => lease.release()))
  await Promise.all([...clients, ...contenders].map((each) => each.close()))
  return {
    ...{ lost, doubled, longestGapMs, turns: fences.length },
    fencesGrow: fences.length > 1 && fences.every((fence, index) => index === 0 || fence > (fences[index - 1] ?? 0n)),
    sessions: after.filter((owner, index) => owner === before[index]).length,
  }
}
