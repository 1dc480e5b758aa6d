import { postgresServer } from '../test/support/servers/postgres.js'
import type { AnyId } from './contestants/index.js'
import { POSTGRES } from './contestants/postgres.js'
import { TTL_MS } from './support/databases.js'
import { type HandoffStats, summarizeHandoffs } from './support/handoffs.js'
import { hostNow } from './support/host-clock.js'
import { quickOrRounds } from './support/quick-or-rounds.js'
import { inRounds, middle, nameOf, ratioToBaseline } from './support/rounds.js'
import { formatNumber, table } from './support/table.js'
import { Worker } from './support/workers.js'

export const summary = 'One PostgreSQL key, 64 clients in 4 processes: [--only-advisory] [--quick] [ROUNDS, 5]'

const PROCESSES = 4
const CLIENTS = 64
const NAIVE = 'postgres-naive'
const ADVISORY = ['postgres-holdfast', 'postgres-raw'] as const
const COMPARED = [NAIVE, 'postgres-table', ...ADVISORY] as const

export async function run(args: readonly string[]): Promise<void> {
  const { isQuick, rounds } = quickOrRounds(args.filter((arg) => arg !== '--only-advisory'))
  const ids = args.includes('--only-advisory') ? ADVISORY : COMPARED
  const ms = isQuick ? 1_500 : 3_000
  const what = `${CLIENTS} clients in ${PROCESSES} processes, one key, immediate release, ${ms} ms per round`
  const server = await postgresServer(['max_connections=200'])
  try {
    console.log('Compare figures only within one run.\n')
    for (const id of ids) console.log(`- ${nameOf(id)}: ${POSTGRES[id].note}`)
    const results = await inRounds(rounds, ids, what, (id) => measure(server.port, id, ms))
    const rows = [...results].map(([id, all]) => [
      nameOf(id),
      formatNumber(middle(all, (each) => each.perSecond)),
      ratioToBaseline(results, id, (each) => each.perSecond, NAIVE),
      ratioToBaseline(results, id, (each) => each.perSecond, 'postgres-raw'),
      formatNumber(Math.max(...all.map((each) => each.longestWaitMs))),
      `${Math.max(...all.map((each) => each.starved))}`,
      `${Math.max(...all.map((each) => each.overlaps))}`,
    ])
    console.log(`\n${what}\n`)
    console.log(
      table(['', 'acquisitions/s', '× naive', '× raw', 'longest wait ms', 'starved clients', 'overlaps'], rows),
    )
  } finally {
    await server.end()
  }
}

async function measure(port: number, id: AnyId, ms: number): Promise<HandoffStats> {
  const params = { key: 'hot', waiters: CLIENTS / PROCESSES, holdMs: 0, thinkMs: 0 }
  const workers: Worker[] = []
  try {
    // Workers start one at a time, because concurrent CREATE TABLE IF NOT EXISTS statements can fail.
    while (workers.length < PROCESSES) {
      const worker = new Worker(id, { ports: [port], ttlMs: TTL_MS })
      workers.push(worker)
      await worker.run('storm', { clients: params.waiters, keys: 1_000, ms: 50 })
    }
    const from = hostNow() + 300
    const until = from + ms
    const acquisitions = await Promise.all(workers.map((worker) => worker.run('contend', { ...params, until })))
    return summarizeHandoffs(acquisitions.flat(), CLIENTS, from, until)
  } finally {
    await Promise.all(workers.map((worker) => worker.end()))
  }
}
