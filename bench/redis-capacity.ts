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
import { formatNumber, table } from './support/table.js'
import { Worker } from './support/workers.js'

export const summary = 'the leases that one Redis core sustains, by replaying recorded requests: [ROUNDS]'

const IN_FLIGHT = 256
const CONNECTIONS = 64
/** Keeps the proposed tokens of a replay ahead of the server's clock, as those of a live client are. */
const LEAD_MS = 5_000

interface Recording {
  readonly commands: readonly Command[]
  readonly leases: number
  readonly startedAt: number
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
    const { total } = await worker.run('cycles', load)
    await untilFree(server)
    const commands = recorder.take().filter(([name = '']) => /^(?:evalsha|set)$/i.test(name))
    return { commands, leases: total, startedAt }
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

async function replay(server: RedisServer, { commands, leases, startedAt }: Recording, isPipelined: boolean) {
  const shiftMs = Date.now() - startedAt + LEAD_MS
  const groups = isPipelined ? [commands] : byConnection(commands)
  const encoded = groups.map((group) => group.map((command) => encode(shiftTimes(command, shiftMs))))
  await server.send('SET', 'holdfast:fence', `${Date.now() * 1000}`)
  const [cpuUs, from] = [await serverCpuUs(server), performance.now()]
  await Promise.all(encoded.map((group) => (isPipelined ? replayPipelined : replayInTurn)(server.port, group)))
  const perSecond = (leases * 1000) / (performance.now() - from)
  return { perSecond, cpuUs: ((await serverCpuUs(server)) - cpuUs) / leases }
}

export async function run([rounds = '7']: readonly string[]): Promise<void> {
  if (!/^[1-9]\d*$/.test(rounds)) throw new Error(`ROUNDS must be a positive integer, but got ${rounds}`)
  const [server, ...others] = await Promise.all([redisServer(), redisServer(), redisServer()])
  try {
    const baseline = await record('raw', server)
    const cases = [
      { name: `Baseline, ${CONNECTIONS} connections`, recording: baseline, isPipelined: false },
      { name: 'Baseline, fully pipelined', recording: baseline, isPipelined: true },
      { name: 'holdfast, one server', recording: await record('holdfast', server), isPipelined: true },
      { name: 'holdfast, quorum member', recording: await record('holdfast', server, others), isPipelined: true },
    ].map((each) => ({ ...each, results: [] as { perSecond: number; cpuUs: number }[] }))
    for (let round = 0; round < Number(rounds); round++)
      for (const each of cases) each.results.push(await replay(server, each.recording, each.isPipelined))
    const median = (values: number[]) => formatNumber(medianOf(values).median)
    const rows = cases.map(({ name, results }) => [
      name,
      median(results.map(({ perSecond }) => perSecond)),
      median(results.map(({ cpuUs }) => cpuUs)),
      median(results.map(({ cpuUs }, round) => (cases[0]?.results[round]?.cpuUs ?? Number.NaN) / cpuUs)),
    ])
    console.log(table(['', 'Leases/s', 'Server CPU per lease, µs', 'Leases per CPU second, × the first row'], rows))
  } finally {
    await Promise.all([server, ...others].map((each) => each.end()))
  }
}
