/**
 * Times one call at a time through a relay, and rounds the best of three tries down. Each call follows the previous one
 * by 0.3 s. For the lease after a pause, a client takes a key that it last used at least 35 s ago, and has made no call
 * since. `docs/internals/benchmarks.md` lists the conditions that change the counts.
 */
import { availableParallelism, loadavg } from 'node:os'
import { launchDeployment } from '../lab/torture/deployments/launch.js'
import { KINDS, type Kind } from '../lab/torture/names.js'
import { shutDown } from '../lab/torture/servers/process.js'
import { WorkerProcess } from '../lab/torture/worker-process.js'
import { table } from '../scripts/results/table.js'
import { errorMessage } from '../src/util/error-message.js'
import type { Report, Timings } from './jobs/round-trips.js'
import { installPeers } from './support/peers.js'
import { storeName } from './support/store-names.js'

export const summary = 'round trips of leases, SQL guards, or semaphores and groups: [KIND... | guards | patterns]'

const ROUND_TRIP_MS = 100
const TTL_MS = 5_000
/** The clients mostly wait, so several can run at once. */
const LANES = 5
const NETWORK_KINDS: readonly Kind[] = KINDS.filter((kind) => kind !== 'sqlite')
const COLUMNS: Record<keyof Timings, string> = {
  lease: 'Lease',
  paused: 'Lease after a pause',
  once: '`once()` with `history: false`',
  historyStart: '`once()`, until the work starts',
  history: '`once()`, until it returns',
  first: 'First lease',
}

/** The other parts are imported late, because listing the benchmarks must not need the clients that they use. */
export async function run(args: readonly string[]): Promise<void> {
  if (args.join() === 'guards') {
    console.log('Round trips of the SQL guards, counted by a relay. Each transaction has one statement.\n')
    console.log(await (await import('./support/guard-costs.js')).guardRoundTrips())
  } else if (args.join() === 'patterns') {
    installPeers()
    console.log(await (await import('./support/pattern-trips.js')).patternRoundTrips())
    console.log(`\n${await (await import('./support/saturation.js')).saturatedSemaphores()}`)
  } else await measureStores(args)
}

async function measureStores(args: readonly string[]): Promise<void> {
  const unknown = args.find((name) => !NETWORK_KINDS.includes(name as Kind))
  if (unknown) throw new Error(`unknown kind ${JSON.stringify(unknown)}. Valid names: ${NETWORK_KINDS.join(', ')}`)
  const kinds = args.length > 0 ? (args as Kind[]) : NETWORK_KINDS
  const results = new Map<Kind, Timings>()
  const queue = kinds.values()
  const lane = async () => {
    for (const kind of queue) {
      try {
        results.set(kind, await measure(kind))
      } catch (error) {
        console.error(`${kind}: ${errorMessage(error)}`)
        process.exitCode = 1
      }
    }
  }
  await Promise.all(Array.from({ length: LANES }, lane))
  await shutDown()
  // Local work only adds time, so rounding down is exact while that work takes less than a round trip.
  const cell = (ms?: number) => (ms === undefined ? '-' : `${Math.floor(ms / ROUND_TRIP_MS)}`)
  const columns = Object.keys(COLUMNS) as (keyof Timings)[]
  const rows = kinds.map((kind) => [storeName(kind), ...columns.map((column) => cell(results.get(kind)?.[column]))])
  console.log(`Round trips of one call at a time, through a relay with a ${ROUND_TRIP_MS} ms round trip.`)
  console.log("The pause lasts at least 35 s. Connecting is included where it is needed, but not TCP's handshake.\n")
  console.log(table(['Store', ...Object.values(COLUMNS)], rows))
  if ((loadavg()[0] ?? 0) > 2 * availableParallelism()) console.log('\nThe machine is busy, so counts may be too high.')
}

/** Runs the client in a process whose connections all pass through the relay, including those that it discovers. */
async function measure(kind: Kind): Promise<Timings> {
  const deployment = await launchDeployment(kind, TTL_MS, () => undefined)
  let worker: Promise<WorkerProcess> | undefined
  try {
    const report = await new Promise<Report>((resolve, reject) => {
      worker = WorkerProcess.start({
        index: 0,
        program: new URL('jobs/round-trips.js', import.meta.url),
        args: [],
        config: { urls: deployment.urls, ttlMs: TTL_MS, namespace: 'bench', label: 'bench', isService: true },
        latencyMs: ROUND_TRIP_MS,
        route: (destination) => destination,
        onEvent: (_worker, event) => resolve(event as unknown as Report),
        onExit: (_worker, status) => reject(new Error(`the client ended with ${status}`)),
      })
      worker.catch(reject)
    })
    if ('error' in report) throw new Error(report.error)
    return report
  } finally {
    await worker?.then((each) => Promise.all([each.kill(0), each.proxy.close()]))
    await deployment.end()
  }
}
