/**
 * Two cores cannot run enough clients to saturate a quorum. This benchmark therefore records the requests of a client
 * with 256 calls in flight, and replays them as fast as a server takes them. The replay leaves out small batches,
 * disagreements between several clients, waiting, renewals, the network, TLS and persistence. Its "client cores" are
 * calculated from the CPU time.
 */

import { formatNumber, table } from '../scripts/results/table.js'
import { type RedisServer, redisServer } from '../test/support/servers/redis.js'
import type { Id } from './contestants/index.js'
import { medianOf } from './support/median.js'
import { serverCpuUs } from './support/redis-counters.js'
import {
  type Command,
  encode,
  replayInTurn,
  replayPipelined,
  shiftTimes,
  startRecorder,
} from './support/redis-replay.js'
import { Worker } from './support/workers.js'

export const summary = 'the leases that Redis servers sustain, by replaying recorded requests: [ROUNDS]'

const IN_FLIGHT = 256
const CONNECTIONS = 64
/** Keeps the proposed tokens of a replay ahead of the server's clock, as those of a live client are. */
const LEAD_MS = 5_000
const REPLAY_MS = 1_500

interface Recording {
  readonly server: RedisServer
  readonly commands: readonly Command[]
  readonly leases: number
  readonly startedAt: number
  /** What the live client spent on each lease, including its requests to other members. */
  readonly clientCpuUs: number
}

async function record(id: Id, server: RedisServer, otherMembers: readonly RedisServer[] = []): Promise<Recording> {
  const recorder = await startRecorder(server.port)
  const worker = new Worker(id, { ports: [recorder.port, ...otherMembers.map(({ port }) => port)], ttlMs: 10_000 })
  try {
    const load = { inFlight: IN_FLIGHT, warmMs: 0, ms: 1_000 }
    await worker.run('cycles', load)
    await untilFree(server)
    recorder.take()
    const startedAt = Date.now()
    const { total, cpuUs } = await worker.run('cycles', load)
    await untilFree(server)
    const commands = recorder.take().filter(([name = '']) => /^(?:evalsha|set)$/i.test(name))
    return { server, commands, leases: total, startedAt, clientCpuUs: cpuUs }
  } finally {
    await worker.end()
    recorder.close()
  }
}

/** A quorum's release returns before the last member has received it. */
async function untilFree(server: RedisServer): Promise<void> {
  while (`${await server.send('KEYS', '*bench:*')}` !== '');
}

/** Spreads the baseline's commands over connections, by the number of the loop in their key. */
function byConnection(commands: readonly Command[]): Command[][] {
  const groups = Array.from({ length: CONNECTIONS }, (): Command[] => [])
  for (const command of commands)
    groups[Number(/bench:(\d+)/.exec(command.join(' '))?.[1]) % CONNECTIONS]?.push(command)
  return groups
}

const sum = (values: readonly number[]): number => values.reduce((a, b) => a + b, 0)

/** Encodes the recording, and returns a function that sends it again and again until `REPLAY_MS` have passed. */
function prepare({ server, commands, leases, startedAt }: Recording, isPipelined: boolean) {
  const shiftMs = Date.now() - startedAt + LEAD_MS
  const groups = isPipelined ? [commands] : byConnection(commands)
  const encoded = groups.map((group) => group.map((command) => encode(shiftTimes(command, shiftMs))))
  const send = isPipelined ? replayPipelined : replayInTurn
  return async () => {
    const [cpuUs, from] = [await serverCpuUs(server), performance.now()]
    let total = 0
    for (; performance.now() - from < REPLAY_MS; total += leases) {
      await server.send('SET', 'holdfast:fence', `${Date.now() * 1000}`)
      await Promise.all(encoded.map((group) => send(server.port, group)))
    }
    const perSecond = (total * 1000) / (performance.now() - from)
    return { perSecond, cpuUs: ((await serverCpuUs(server)) - cpuUs) / total }
  }
}

/** Replays the recordings at the same time, and adds up their rates. */
async function replay(recordings: readonly Recording[], isPipelined: boolean) {
  const replays = recordings.map((recording) => prepare(recording, isPipelined))
  const results = await Promise.all(replays.map((start) => start()))
  const cpuUs = sum(results.map((result) => result.cpuUs)) / results.length
  return { perSecond: sum(results.map(({ perSecond }) => perSecond)), cpuUs }
}

export async function run([rounds = '7']: readonly string[]): Promise<void> {
  if (!/^[1-9]\d*$/.test(rounds)) throw new Error(`ROUNDS must be a positive integer, but got ${rounds}`)
  const servers = await Promise.all(Array.from({ length: 6 }, () => redisServer()))
  const [first, second] = [servers[0], servers[3]] as [RedisServer, RedisServer]
  try {
    const baseline = await record('raw', first)
    const single = await record('holdfast', first)
    const member = await record('holdfast', first, servers.slice(1, 3))
    const otherMember = await record('holdfast', second, servers.slice(4))
    const cases = [
      { name: `Baseline, ${CONNECTIONS} connections`, recordings: [baseline], isPipelined: false },
      { name: 'Baseline, fully pipelined', recordings: [baseline], isPipelined: true },
      { name: 'holdfast, one server', recordings: [single], isPipelined: true },
      { name: 'holdfast, a member of one quorum', recordings: [member], isPipelined: true },
      { name: 'holdfast, a member of each of two quorums', recordings: [member, otherMember], isPipelined: true },
    ].map((each) => ({ ...each, results: [] as { perSecond: number; cpuUs: number }[] }))
    for (let round = 0; round < Number(rounds); round++)
      for (const each of cases) each.results.push(await replay(each.recordings, each.isPipelined))
    const median = (values: number[]) => medianOf(values).median
    const rows = cases.map(({ name, recordings, results }) => {
      const rate = median(results.map(({ perSecond }) => perSecond))
      const clientCpuUs = sum(recordings.map((each) => each.clientCpuUs)) / recordings.length
      const figures = [rate, median(results.map(({ cpuUs }) => cpuUs)), clientCpuUs, (rate * clientCpuUs) / 1e6]
      return [name, ...figures.map((figure) => formatNumber(figure))]
    })
    console.log(table(['Replayed requests', 'Leases/s', 'Server CPU, µs', 'Client CPU, µs', 'Client cores'], rows))
  } finally {
    await Promise.all(servers.map((each) => each.end()))
  }
}
