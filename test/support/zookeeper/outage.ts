/** Kills an ensemble's leader and restarts its members while leases are held and contended. */
import { setTimeout as sleep } from 'node:timers/promises'
import { createLeases, type Leases } from '../../../src/index.js'
import { getData } from '../../../src/stores/zookeeper/client/messages.js'
import { keyPath } from '../../../src/stores/zookeeper/keys.js'
import { type ZookeeperOptions, zookeeperStore } from '../../../src/stores/zookeeper.js'
import type { ZookeeperEnsemble } from '../servers/zookeeper-ensemble.js'
import { rawClient } from './raw.js'

export interface Outage {
  /** The error messages of the leases that were lost. */
  readonly lost: readonly string[]
  /** How often a key was granted while it was held. */
  readonly overlaps: number
  /** Whether the contended key's fencing tokens always increased. */
  readonly fencesGrow: boolean
  /** How many holders kept the same session throughout. */
  readonly sessions: number
}

/** Holds `count` leases on separate clients, kills the leader, then restarts `restarts` members one at a time. */
export async function outage(
  ensemble: ZookeeperEnsemble,
  options: ZookeeperOptions,
  count: number,
  restarts = ensemble.members.length,
): Promise<Outage> {
  const opened: Leases[] = []
  let isOver = false
  // After a failure, the contenders would otherwise keep the process running.
  await using _cleanup = {
    async [Symbol.asyncDispose]() {
      isOver = true
      await Promise.allSettled(opened.map((each) => each.close()))
    },
  }
  const open = () => {
    const client = createLeases(zookeeperStore({ ...options, sessionTimeoutMs: 20_000 }), { ttlMs: 20_000 })
    opened.push(client)
    return client
  }
  const clients = Array.from({ length: count }, open)
  const root = `${options.servers.replace(/^[^/]*/, '')}/holdfast`
  const ownersOf = async () => {
    const [member] = ensemble.members
    if (!member) throw new Error('no member')
    const admin = await rawClient(member, options.auth)
    const owners = clients.map(async (_, number) => {
      const parentPath = keyPath(root, { namespace: 'default', name: `held ${number}` })
      const [node] = await admin.children(parentPath)
      if (node === undefined) return null
      return (await admin.send(getData(`${parentPath}/${node}`))).stat.ephemeralOwner
    })
    return Promise.all(owners).finally(() => admin.close())
  }
  const leases = await Promise.all(clients.map((each, number) => each.acquire(`held ${number}`)))
  const before = await ownersOf()

  const contenders = [open(), open()]
  const fences: bigint[] = []
  let [overlaps, holders] = [0, 0]
  const contend = contenders.map(async (each) => {
    while (!isOver) {
      // An acquire fails immediately if no server is reachable.
      const lease = await each.acquire('wanted', { waitMs: 60_000 }).catch(() => null)
      if (!lease) {
        await sleep(50)
        continue
      }
      if (holders++ > 0 && !lease.signal.aborted) overlaps++
      fences.push(lease.fence)
      await sleep(50)
      holders--
      await lease.release().catch(() => {})
    }
  })
  const tryHeldKeys = async () => {
    const stranger = open()
    const tries = clients.map((_, number) => stranger.tryAcquire(`held ${number}`).catch(() => null))
    overlaps += (await Promise.all(tries)).filter((lease) => lease !== null).length
    await stranger.close()
  }

  const leader = await ensemble.leader()
  await leader.kill()
  await tryHeldKeys()
  await leader.start()
  for (const member of ensemble.members.slice(0, restarts)) {
    await member.stop()
    await member.start()
  }
  await tryHeldKeys()
  isOver = true
  await Promise.all(contend)
  const lost = leases.flatMap(({ signal }) => (signal.aborted ? [String(signal.reason)] : []))
  const after = await ownersOf()
  await Promise.all(leases.map((lease) => lease.release()))
  await Promise.all([...clients, ...contenders].map((each) => each.close()))
  return {
    lost,
    overlaps,
    fencesGrow: fences.length > 1 && fences.every((fence, index) => index === 0 || fence > (fences[index - 1] ?? 0n)),
    sessions: after.filter((owner, index) => owner !== null && owner === before[index]).length,
  }
}
