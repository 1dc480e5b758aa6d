/** The uncontended and handoff benchmarks on a SQL server. */

import { formatNumber, table } from '../../scripts/results/table.js'
import type { AnyId } from '../contestants/index.js'
import { summarizeHandoffs } from './handoffs.js'
import { hostNow } from './host-clock.js'
import { inRounds, middle, nameOf, ratioToBaseline } from './rounds.js'
import { Worker } from './workers.js'

const TTL_MS = 10_000

export interface DatabasePort {
  readonly port: number
  readonly against?: string | undefined
}
/** The first contestant is the baseline for ratios. */
export type Compared = readonly [raw: AnyId, ...others: AnyId[]]

export const ratioHeading = ([baseline]: Compared): string => (baseline.endsWith('-other') ? '× other' : '× raw')

/** Runs `work` with a temporary worker, so that its idle pool does not use up the next contestant's connections. */
export async function withWorker<T>(
  { port, against }: DatabasePort,
  id: AnyId,
  work: (worker: Worker) => Promise<T>,
): Promise<T> {
  const worker = new Worker(id, { ports: [port], ttlMs: TTL_MS, against })
  try {
    return await work(worker)
  } finally {
    await worker.end()
  }
}

export async function uncontended(
  server: DatabasePort,
  compared: Compared,
  inFlight: number,
  rounds: number,
  ms: number,
): Promise<void> {
  const what = `acquire and release, ${inFlight} at once`
  const results = await inRounds(rounds, compared, what, (id) =>
    withWorker(server, id, (worker) => worker.run('cycles', { inFlight, warmMs: ms, ms })),
  )
  const rows = [...results].map(([id, all]) => [
    nameOf(id),
    formatNumber(middle(all, (each) => each.perSecond)),
    ratioToBaseline(results, id, (each) => each.perSecond, compared[0]),
    ...[middle(all, (each) => each.p50Ms), middle(all, (each) => each.p99Ms), middle(all, (each) => each.cpuUs)].map(
      formatNumber,
    ),
  ])
  console.log(`\nA${what.slice(1)}\n`)
  console.log(table(['', 'leases/s', ratioHeading(compared), 'p50 ms', 'p99 ms', 'client CPU µs/lease'], rows))
}

export async function handoff(
  server: DatabasePort,
  compared: Compared,
  waiters: number,
  rounds: number,
  ms: number,
): Promise<void> {
  const what = `${waiters} waiters, one key held 5 ms, requested again 20 ms later`
  const results = await inRounds(rounds, compared, what, (id) =>
    withWorker(server, id, async (worker) => {
      const params = { waiters, holdMs: 5, thinkMs: 20 }
      await worker.run('contend', { ...params, key: 'warm', until: hostNow() + ms / 2 })
      const from = hostNow() + 200
      return summarizeHandoffs(
        await worker.run('contend', { ...params, key: 'bench', until: from + ms }),
        waiters,
        from,
        from + ms,
      )
    }),
  )
  const rows = [...results].map(([id, all]) => [
    nameOf(id),
    ...[
      middle(all, (each) => each.perSecond),
      middle(all, (each) => each.gapP50Ms),
      middle(all, (each) => each.gapP99Ms),
      Math.max(...all.map((each) => each.longestWaitMs)),
      Math.max(...all.map((each) => each.overlaps)),
    ].map(formatNumber),
  ])
  console.log(`\nHandoff: ${what}\n`)
  console.log(table(['', 'acquisitions/s', 'gap p50 ms', 'gap p99 ms', 'longest wait ms', 'overlaps'], rows))
}
