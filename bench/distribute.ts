/**
 * Compares `distribute()` with both strategies of Azure's event processor, and counts its store calls in large fleets.
 * Everything runs in virtual time with a round trip of 2 ms, so the figures do not depend on the machine.
 *
 * In the comparison, five replicas share 60 keys with default settings. One joins, one leaves, each is replaced,
 * and one is killed. In a deploy, each new replica runs for ten seconds beside the one that it replaces. The run fails
 * unless holdfast is even in half the time of either strategy after the leave and the kill, with the fewest moves.
 *
 * - `--only peers` or `--only sizes` runs one of the two parts.
 * - `--sizes 10x5000,50x10000` sets the numbers of replicas and keys for the second. The default is `10x5000`.
 */
import { parseArgs } from 'node:util'
import { withoutStacks } from '../lab/simulation/without-stacks.js'
import { formatNumber, table } from '../scripts/results/table.js'
import { Fleet, range, sum } from '../test/support/swarm-simulation/fleet.js'
import { AZURE, eventProcessors } from './contestants/event-processor.js'
import { medianOf } from './support/median.js'
import { installPeers, versionOf } from './support/peers.js'

export const summary = "distribute() beside Azure's event processor: [--only peers|sizes] [--sizes 10x5000,50x10000]"

const KEYS = 60
const SEEDS = [1, 2, 3, 4, 5]
/** A spread counts as even once it has stayed so for this long. */
const STEADY_MS = 25_000
const EVENTS = ['start', 'join', 'leave', 'deploy', 'kill'] as const

/** `least` is the number of starts that the event needs. */
async function measure(fleet, least: number, act: () => unknown) {
  const { root } = fleet
  const [from, starts, overlaps] = [root.scheduler.now, fleet.counts.starts, fleet.overlaps]
  await act()
  let evenAt = root.scheduler.now
  while (root.scheduler.now < evenAt + STEADY_MS) {
    if (evenAt - from > 3_600_000) throw new Error('the spread did not become even')
    const loads = fleet.loads()
    await root.advance(100)
    if (sum(loads) < KEYS || Math.max(...loads) - Math.min(...loads) > 1) evenAt = root.scheduler.now
  }
  const moves = (fleet.counts.starts - starts) / least
  const result = { seconds: (evenAt - from) / 1_000, moves, stolen: fleet.overlaps - overlaps }
  await root.advance(root.random.below(10_000))
  return result
}

async function trial(fleet) {
  const { root, counts } = fleet
  const start = await measure(fleet, KEYS, async () => {
    for (let count = 0; count < 5; count++) {
      fleet.join()
      await root.advance(300)
    }
  })
  const join = await measure(fleet, KEYS / 6, () => void fleet.join())
  const leave = await measure(fleet, fleet.loads()[0], () => void fleet.leave())
  const deploy = await measure(fleet, KEYS, async () => {
    for (let count = 0; count < 5; count++) {
      fleet.join()
      await root.advance(10_000)
      void fleet.leave()
      await root.advance(3_000)
    }
  })
  await root.advance(120_000)
  const before = counts.calls + counts.renewals
  await root.advance(60_000)
  const idleCalls = (counts.calls + counts.renewals - before) / 60
  return { start, join, leave, deploy, idleCalls, kill: await measure(fleet, fleet.loads()[0], () => fleet.kill()) }
}

async function comparePeers(): Promise<void> {
  installPeers()
  const runs = { holdfast: [], greedy: [], balanced: [] }
  for (const seed of SEEDS) {
    runs.holdfast.push(await trial(new Fleet(range(KEYS), seed)))
    for (const strategy of ['greedy', 'balanced'] as const) {
      using processors = eventProcessors(strategy, range(KEYS), seed)
      runs[strategy].push(await trial(processors))
    }
  }
  const medians = (figure) => Object.values(runs).map((trials) => medianOf(trials.map(figure)).median)
  const row = (title: string, digits: number, figure) => [title, ...medians(figure).map((each) => each.toFixed(digits))]
  const timed = EVENTS.filter((event) => event !== 'deploy')
  const rows = [
    ...timed.map((event) => row(`Seconds until even after a ${event}`, 1, (run) => run[event].seconds)),
    ...EVENTS.map((event) => row(`Keys started in a ${event}, over the fewest possible`, 2, (run) => run[event].moves)),
    row('Keys taken from a running owner', 0, (run) => sum(EVENTS.map((event) => run[event].stolen))),
    row('Idle store calls a second, with renewals', 1, (run) => run.idleCalls),
  ]
  console.log(`Five replicas and ${KEYS} keys, beside ${AZURE} ${versionOf(AZURE)}. Medians of ${SEEDS.length} seeds.`)
  console.log("Azure's ownership expires after 60 s, and holdfast's TTL is 10 s. No calls are batched.\n")
  console.log(`${table(['Figure', 'holdfast', 'Azure, greedy', 'Azure, balanced'], rows)}\n`)
  for (const event of ['leave', 'kill']) {
    const [own, ...peers] = medians((run) => run[event].seconds)
    const isLeast = runs.holdfast.every((run) => run[event].moves === 1 && run[event].stolen === 0)
    if (2 * own > Math.min(...peers) || !isLeast) throw new Error(`holdfast missed its goal after a ${event}`)
  }
}

async function countCalls(replicas: number, keys: number): Promise<string[]> {
  // Renewals and calls of the list are not counted, so long intervals spare the simulation most of them.
  const options = { ttlMs: 3_000_000, refreshMs: 600_000 }
  const fleet = await Fleet.of(replicas, keys, options)
  const callsOf = async (act: () => Promise<void>) => {
    const { calls } = await fleet.during(act)
    console.error(`${replicas} replicas: ${calls} calls`)
    if (!fleet.isEven || fleet.overlaps > 0) throw new Error(`loads ${fleet.loads()}, ${fleet.overlaps} overlaps`)
    return calls
  }
  await fleet.run(60_000)
  const start = fleet.counts.calls
  const idlePerSecond = (await callsOf(() => fleet.run(3_600_000))) / 3_600
  const added = await callsOf(async () => {
    for (const key of range(10, keys)) {
      fleet.keys = [...fleet.keys, key]
      // By default, each replica would ask within ten seconds.
      for (const { handle } of fleet.replicas) await Promise.all([handle.refresh(), fleet.run(10_000 / replicas)])
      await fleet.run(10_000)
    }
  })
  const deploy = await callsOf(() => fleet.deploy(options))
  const leave = await callsOf(() => Promise.all([fleet.leave(), fleet.run(20_000)]).then(() => {}))
  const figures = [idlePerSecond / replicas, added / 10 - 20 * idlePerSecond, start / keys, deploy / keys, leave / keys]
  return [String(replicas), keys.toLocaleString('en'), ...figures.map(formatNumber)]
}

export async function run(args: readonly string[]): Promise<void> {
  const options = { only: { type: 'string' }, sizes: { type: 'string', default: '10x5000' } } as const
  const { only, sizes } = parseArgs({ args: [...args], options }).values
  if (only && only !== 'peers' && only !== 'sizes') throw new Error('--only must be peers or sizes')
  if (!/^\d+x\d+(?:,\d+x\d+)*$/.test(sizes)) throw new Error('--sizes must look like 10x5000,50x10000')
  if (only !== 'sizes') await comparePeers()
  if (only === 'peers') return
  const rows = []
  for (const [replicas, keys] of sizes.split(',').map((size) => size.split('x').map(Number)))
    rows.push(await withoutStacks(() => countCalls(replicas, keys)))
  console.log(
    'Store calls other than renewals. The idle rate is that of one replica over an hour, and the other figures',
  )
  console.log('are those of the whole fleet. Only that for a new key leaves out the idle calls of the same time.\n')
  const head = ['Replicas', 'Keys', 'Idle, a second', 'A new key', 'Start, a key', 'Deploy, a key', 'Leave, a key']
  console.log(table(head, rows))
}
