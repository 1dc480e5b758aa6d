import { formatNumber, table } from '../scripts/results/table.js'
import { type RedisServer, redisServer } from '../test/support/servers/redis.js'
import { CONTESTANTS, type Id } from './contestants/index.js'
import { medianOf } from './support/median.js'
import { commandCounts, executed, serverMemory } from './support/redis-counters.js'
import { loopbackOptions, type RedisOptions, USAGE } from './support/redis-options.js'
import { inRounds, middle, nameOf, pairedRatio, type Results } from './support/rounds.js'
import { recordTarget } from './support/targets.js'
import { Worker } from './support/workers.js'

export const summary = `the cost of holding many leases, on one Redis server: ${USAGE}`

const TTL_MS = 10_000
const HEARTBEAT_MS = TTL_MS / 3

interface Holding {
  readonly load: number
  readonly sentPerSecond: number
  readonly executedPerSecond: number
  readonly clientBytes: number
  readonly serverBytes: number
}

export const run = (args: readonly string[]): Promise<void> => measure(loopbackOptions(args))

export async function measure({ ids, leases, rounds, isQuick }: RedisOptions): Promise<void> {
  for (const count of leases) {
    const ms = isQuick ? HEARTBEAT_MS : 3 * HEARTBEAT_MS
    const what = `holding ${count} leases`
    const results = await inRounds(rounds ?? 1, ids, what, (id) => holding(id, count, ms))
    report(count, results)
    if (count !== 10_000) continue
    const sizes = results.get('holdfast')?.map((each) => each.clientBytes / 1000)
    recordTarget(
      `${what}, CPU × raw`,
      pairedRatio(results, 'holdfast', (each) => each.load),
      'at most',
      1 / 3,
    )
    recordTarget(`${what}, kB each`, sizes && medianOf(sizes), 'at most', 1.5)
  }
}

async function holding(id: Id, count: number, ms: number): Promise<Holding> {
  const server = await redisServer()
  const worker = new Worker(id, { ports: [server.port], ttlMs: TTL_MS })
  try {
    await worker.run('cycles', { inFlight: 16, warmMs: 0, ms: 200 })
    const memory = await serverMemory(server)
    const keys = Array.from({ length: count }, (_, number) => `bench:${number}`)
    // Spread the acquisitions over one renewal interval, so that renewals do not all coincide.
    const { bytes } = await worker.run('keep', { keys, spreadMs: HEARTBEAT_MS })
    const serverBytes = ((await serverMemory(server)) - memory) / count
    // The first renewals include JIT compilation.
    if (ms > HEARTBEAT_MS) await worker.run('rest', { ms: 2 * HEARTBEAT_MS })
    const before = await commandCounts(server)
    const { load } = await worker.run('rest', { ms })
    const { sent, all } = executed(before, await commandCounts(server), CONTESTANTS[id].sends)
    await warnAboutLostLeases(server, id, keys)
    const seconds = ms / 1000
    return { load, sentPerSecond: sent / seconds, executedPerSecond: all / seconds, clientBytes: bytes, serverBytes }
  } finally {
    await worker.end()
    await server.end()
  }
}

/** Lost leases need no renewal, so they would make the cost appear too low. */
async function warnAboutLostLeases(server: RedisServer, id: Id, keys: readonly string[]): Promise<void> {
  const held = await server.send('EXISTS', ...keys.map(CONTESTANTS[id].serverKey))
  if (held !== keys.length) console.log(`\n${nameOf(id)}: only ${held} of ${keys.length} leases were still held`)
}

function report(count: number, results: Results<Holding>): void {
  const rows = [...results].map(([id, rounds]) => [
    nameOf(id),
    ...[
      middle(rounds, (each) => each.load * 100),
      middle(rounds, (each) => each.sentPerSecond),
      middle(rounds, (each) => each.executedPerSecond),
      middle(rounds, (each) => each.clientBytes / 1000),
      middle(rounds, (each) => each.serverBytes / 1000),
    ].map(formatNumber),
  ])
  console.log(`\nHolding ${count.toLocaleString('en')} leases, TTL ${TTL_MS / 1000} s\n`)
  const head = ['client CPU % of a core', 'commands/s', 'including scripts', 'client kB/lease', 'server kB/lease']
  console.log(table(['', ...head], rows))
}
