import { setTimeout as sleep } from 'node:timers/promises'
import { installPeers, load } from '../../bench/support/peers.js'
import { tcpProxy } from '../../src/faults/index.js'
import { SeededRandom } from '../../src/simulation/index.js'
import { getData } from '../../src/stores/zookeeper/client/messages.js'
import { type ZookeeperServer, zookeeperServer } from '../../test/support/servers/zookeeper.js'
import { zookeeperEnsemble } from '../../test/support/servers/zookeeper-ensemble.js'
import { runContention } from '../../test/support/zookeeper/contention.js'
import { fuzz } from '../../test/support/zookeeper/fuzz.js'
import { outage } from '../../test/support/zookeeper/outage.js'
import { rawClient } from '../../test/support/zookeeper/raw.js'
import { measurePartitions, measureTakeovers } from '../../test/support/zookeeper/takeover.js'

export const summary =
  'ZooKeeper: killed holders, partitions, failover, 100 waiters, corrupt responses: [kills|silence|outage|crowd|fuzz]'

const TICK_MS = 500
const TIMES = 20
const CONCURRENCY = 4
const FRAMES = 100_000

const formatSpread = (all: readonly number[]): string => {
  const sorted = [...all].sort((a, b) => a - b)
  return [0, sorted.length >> 1, sorted.length - 1].map((at) => sorted[at]?.toFixed(0)).join(' / ')
}
const ensure = (condition: boolean, what: string): void => {
  if (!condition) throw new Error(what)
}
async function inBatches<T>(work: (count: number) => Promise<T[]>): Promise<T[]> {
  const all: T[] = []
  while (all.length < TIMES) all.push(...(await work(CONCURRENCY)))
  return all
}

const PARTS: Record<string, (server: ZookeeperServer) => Promise<void>> = {
  async kills(server) {
    const timeoutMs = 4_000
    const gaps = await inBatches((count) => measureTakeovers(server, timeoutMs, count))
    const boundMs = timeoutMs + TICK_MS + 500
    console.log(
      `${TIMES} kills, timeout ${timeoutMs} ms: takeover min/median/max ${formatSpread(gaps)} ms (limit ${boundMs})`,
    )
    ensure(Math.max(...gaps) <= boundMs, 'a takeover exceeded the limit')
  },
  async silence(server) {
    const timeoutMs = 2 * TICK_MS
    const all = await inBatches((count) => measurePartitions(server, timeoutMs, count))
    console.log(
      `${TIMES} partitions, timeout ${timeoutMs} ms; ms until the holder lost the lease → the server freed the key`,
    )
    console.log(all.map(({ stoppedMs, freedMs }) => `${stoppedMs.toFixed(0)} → ${freedMs.toFixed(0)}`).join(', '))
    installPeers()
    const peer = await partitionPeer(server, timeoutMs)
    console.log(
      `node-zookeeper-client: freed after ${peer.freedMs.toFixed(0)} ms, reported connected until ${peer.stoppedMs}`,
    )
    ensure(
      all.every(({ stoppedMs, freedMs }) => stoppedMs < freedMs),
      'a holder considered its lease valid after the key was freed',
    )
  },
  async outage() {
    const ensemble = await zookeeperEnsemble({ tickMs: 1_000, syncs: true })
    try {
      const { lost, overlaps, fencesGrow, sessions, longestGapMs, acquisitions } = await outage(
        ensemble,
        { servers: ensemble.servers },
        TIMES,
      )
      console.log(
        `leader killed, then rolling restart: ${lost.length} of ${TIMES} leases lost, ${overlaps} overlaps, ` +
          `${sessions} sessions resumed; ${acquisitions} contended acquisitions, ` +
          `fencing tokens ${fencesGrow ? 'increase' : 'DO NOT INCREASE'}, longest wait ${longestGapMs.toFixed(0)} ms`,
      )
      ensure(lost.length + overlaps === 0 && fencesGrow && sessions === TIMES, lost.join('; '))
    } finally {
      await ensemble.end()
    }
  },
  async crowd(server) {
    const { watches, notifications, order, medianMs, longestMs, left } = await runContention(server, 100)
    console.log(
      `100 waiters: ${watches} watches, ${order.length} handoffs, ${notifications} notifications; ` +
        `median ${medianMs.toFixed(1)} ms, ${longestMs.toFixed(0)} ms behind a killed waiter; ` +
        `${left.length} znodes left`,
    )
    ensure(watches === 100 && left.length === 0, 'expected 100 watches and no remaining znodes')
  },
  async fuzz(server) {
    const random = new SeededRandom(Date.now())
    const { frames, ends, grownMib, slowestMs } = await fuzz(server, FRAMES, () => random.next())
    console.log(
      `${frames} fuzzed responses (seed ${random.seed}): every request settled; ` +
        `slowest connection ${slowestMs.toFixed(0)} ms, memory growth ${grownMib.toFixed(0)} MiB`,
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

/** Partitions node-zookeeper-client and measures how long it reports being connected, up to ten seconds. */
async function partitionPeer(server: ZookeeperServer, sessionTimeout: number) {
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
    const onDelete = () => resolve(performance.now() - cutAt)
    admin.client.watch(getData(path, true), 'data', path, onDelete).catch(reject)
  })
  link.hole()
  while (peer.getState().name === 'SYNC_CONNECTED' && performance.now() - cutAt < 10_000) await sleep(10)
  const connectedMs = performance.now() - cutAt
  const freedMs = await freed
  peer.close()
  await Promise.all([admin.close(), link.close()])
  return { freedMs, stoppedMs: connectedMs >= 10_000 ? 'the end of the test, 10 s' : `${connectedMs.toFixed(0)} ms` }
}
