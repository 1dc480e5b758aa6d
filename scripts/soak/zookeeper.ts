import { setTimeout as sleep } from 'node:timers/promises'
import { installPeers, load } from '../../bench/support/peers.js'
import { tcpProxy } from '../../src/faults/index.js'
import { SeededRandom } from '../../src/simulation/index.js'
import { getData } from '../../src/stores/zookeeper/client/messages.js'
import { type ZookeeperServer, zookeeperServer } from '../../test/support/servers/zookeeper.js'
import { zookeeperEnsemble } from '../../test/support/servers/zookeeper-ensemble.js'
import { crowd } from '../../test/support/zookeeper/crowd.js'
import { fuzz } from '../../test/support/zookeeper/fuzz.js'
import { outage } from '../../test/support/zookeeper/outage.js'
import { rawClient } from '../../test/support/zookeeper/raw.js'
import { silences, takeOvers } from '../../test/support/zookeeper/take-over.js'

export const summary =
  'ZooKeeper: kills, silent partitions beside the usual client, an ensemble that fails, 100 waiters, broken answers: [kills|silence|outage|crowd|fuzz]'

const TICK_MS = 500
const TIMES = 20
const AT_ONCE = 4
const FRAMES = 100_000

const shown = (all: readonly number[]): string => {
  const sorted = [...all].sort((a, b) => a - b)
  return [0, sorted.length >> 1, sorted.length - 1].map((at) => sorted[at]?.toFixed(0)).join(' / ')
}
const must = (isSo: boolean, what: string): void => {
  if (!isSo) throw new Error(what)
}
async function inTurns<T>(work: (count: number) => Promise<T[]>): Promise<T[]> {
  const all: T[] = []
  while (all.length < TIMES) all.push(...(await work(AT_ONCE)))
  return all
}

const PARTS: Record<string, (server: ZookeeperServer) => Promise<void>> = {
  async kills(server) {
    const timeoutMs = 4_000
    const gaps = await inTurns((count) => takeOvers(server, timeoutMs, count))
    const boundMs = timeoutMs + TICK_MS + 500
    console.log(
      `${TIMES} kills, time-out ${timeoutMs} ms: the next holds after best / median / worst ${shown(gaps)} ms (bound ${boundMs})`,
    )
    must(Math.max(...gaps) <= boundMs, 'later than that')
  },
  async silence(server) {
    const timeoutMs = 2 * TICK_MS
    const all = await inTurns((count) => silences(server, timeoutMs, count))
    console.log(
      `${TIMES} silent partitions, time-out ${timeoutMs} ms; ms after the cut: stopped believing → freed by the server`,
    )
    console.log(all.map(({ stoppedMs, freedMs }) => `${stoppedMs.toFixed(0)} → ${freedMs.toFixed(0)}`).join(', '))
    installPeers()
    const peer = await peerSilence(server, timeoutMs)
    console.log(
      `node-zookeeper-client: freed after ${peer.freedMs.toFixed(0)}, and it believed until ${peer.stoppedMs}`,
    )
    must(
      all.every(({ stoppedMs, freedMs }) => stoppedMs < freedMs),
      'believed in a lease that was free',
    )
  },
  async outage() {
    const ensemble = await zookeeperEnsemble({ tickMs: 1_000, syncs: true })
    try {
      const { lost, doubled, fencesGrow, sessions, longestGapMs, turns } = await outage(
        ensemble,
        { servers: ensemble.servers },
        TIMES,
      )
      console.log(
        `leader killed, then three members restarted: of ${TIMES} leases lost ${lost.length}, doubled ${doubled}, sessions resumed ${sessions}; ` +
          `${turns} turns of another key meanwhile, fences ${fencesGrow ? 'grow' : 'DO NOT GROW'}, the longest wait ${longestGapMs.toFixed(0)} ms`,
      )
      must(lost.length + doubled === 0 && fencesGrow && sessions === TIMES, lost.join('; '))
    } finally {
      await ensemble.end()
    }
  },
  async crowd(server) {
    const { watches, told, order, medianMs, longestMs, left } = await crowd(server, 100)
    console.log(
      `100 waiters: ${watches} watches; ${order.length} hand-overs, ${told} clients told; median ${medianMs.toFixed(1)} ms, ${longestMs.toFixed(0)} across one who was killed; nodes left ${left.length}`,
    )
    must(watches === 100 && left.length === 0, 'not as it should be')
  },
  async fuzz(server) {
    const random = new SeededRandom(Date.now())
    const { frames, ends, grownMib, slowestMs } = await fuzz(server, FRAMES, () => random.next())
    console.log(
      `${frames} broken answers (seed ${random.seed}): every question ended, the slowest connection after ${slowestMs.toFixed(0)} ms; memory grew by ${grownMib.toFixed(0)} MiB`,
    )
    for (const [end, count] of ends) console.log(`  ${count} × ${end}`)
  },
}

export async function run([only]: readonly string[]): Promise<void> {
  const server = await zookeeperServer({ tickMs: TICK_MS, syncs: true })
  try {
    for (const [name, part] of Object.entries(PARTS)) if (only === undefined || only === name) await part(server)
  } finally {
    await server.end()
  }
}

interface Peer {
  once(event: 'connected', listener: () => void): void
  connect(): void
  close(): void
  getState(): { readonly name: string }
  create(path: string, mode: number, done: (error: Error | null, path: string) => void): void
}

/** The same with the usual client: until when it says that it is connected, for ten seconds at most. */
async function peerSilence(server: ZookeeperServer, sessionTimeout: number) {
  const { createClient, CreateMode } = load<{
    createClient(servers: string, options: object): Peer
    CreateMode: { EPHEMERAL: number }
  }>('node-zookeeper-client')
  const [admin, link] = [await rawClient(server), await tcpProxy({ port: server.port })]
  const peer = createClient(`127.0.0.1:${link.port}`, { sessionTimeout })
  await new Promise<void>((resolve) => {
    peer.once('connected', resolve)
    peer.connect()
  })
  const path = await new Promise<string>((resolve, reject) =>
    peer.create('/peer', CreateMode.EPHEMERAL, (error, made) => (error ? reject(error) : resolve(made))),
  )
  const cutAt = performance.now()
  const freed = new Promise<number>((resolve, reject) => {
    const told = () => resolve(performance.now() - cutAt)
    admin.client.watch(getData(path, true), 'data', path, told).catch(reject)
  })
  link.hole()
  while (peer.getState().name === 'SYNC_CONNECTED' && performance.now() - cutAt < 10_000) await sleep(10)
  const believedMs = performance.now() - cutAt
  const freedMs = await freed
  peer.close()
  await Promise.all([admin.close(), link.close()])
  return { freedMs, stoppedMs: believedMs >= 10_000 ? 'the end of the test, 10 s' : `${believedMs.toFixed(0)} ms` }
}
