/**
 * Lets 3, 10 and 30 processes take turns on one key of a PostgreSQL server, with the contestants of `held`. It takes
 * about two and a half minutes. Each round warms up for 1.5 s, so that the waits reach their usual length, and measures
 * 2.5 s. The contestants go one after another, because the idle processes of one would disturb the next.
 */
import assert from 'node:assert/strict'
import { parseArgs } from 'node:util'
import { formatNumber, table } from '../scripts/results/table.js'
import { postgresServer } from '../test/support/servers/postgres.js'
import { ALL_CONTESTANTS, type AnyId } from './contestants/index.js'
import { summarizeHandoffs } from './support/handoffs.js'
import { hostNow } from './support/host-clock.js'
import { middle, nameOf } from './support/rounds.js'
import { Worker } from './support/workers.js'

export const summary =
  'one key on PostgreSQL that 3, 10 and 30 processes want: [--quick] [--rounds N] [--against CHECKOUT]'

const PROCESSES = [3, 10, 30]
const HOLD_MS = 10
/** The waits must first reach their usual length. */
const WARM_UP_MS = 1_500
const MEASURED_MS = 2_500

interface Sample {
  readonly perSecond: number
  readonly longestWaitMs: number
  readonly requests: number
  readonly clientUs: number
}

export async function run(args: readonly string[]): Promise<void> {
  const options = {
    quick: { type: 'boolean', default: false },
    rounds: { type: 'string' },
    against: { type: 'string' },
  } as const
  const { quick, against, ...values } = parseArgs({ args: [...args], options }).values
  const rounds = Number(values.rounds ?? (quick ? 1 : 3))
  if (!Number.isInteger(rounds) || rounds < 1)
    throw new Error(`--rounds must be a positive integer, but got ${values.rounds}`)
  const peers: AnyId[] = against ? ['postgres-connect-other'] : ['postgres-naive', 'postgres-raw']
  const rows: string[][] = []
  for (const id of ['postgres-connect' as const, ...peers]) {
    console.log(`- ${nameOf(id)}: ${ALL_CONTESTANTS[id].note}`)
    rows.push(...(await measure(id, against, rounds, quick ? 0.4 : 1)))
  }
  console.log(`\nEach process holds the key for ${HOLD_MS} ms, and asks again about ${HOLD_MS} ms later.\n`)
  const costs = ['Requests per grant', 'Client CPU per grant, ms']
  console.log(table(['Lock', 'Processes', 'Grants per second', 'Longest wait, ms', ...costs], rows))
}

/** Contestants go one after another, because the idle processes of one would disturb the next. */
async function measure(id: AnyId, against: string | undefined, rounds: number, scale: number): Promise<string[][]> {
  const server = await postgresServer(['max_connections=200'])
  const workers: Worker[] = []
  const start = () => {
    const worker = new Worker(id, { ports: [server.port], ttlMs: 10_000, against })
    workers.push(worker)
    return worker.run('occupy', { callers: 1, holdMs: 0, ms: 0 })
  }
  try {
    // The first is alone, because concurrent CREATE TABLE IF NOT EXISTS statements can fail.
    await start()
    await Promise.all(Array.from({ length: Math.max(...PROCESSES) - 1 }, start))
    const samples = new Map(PROCESSES.map((count) => [count, [] as Sample[]]))
    for (let round = 1; round <= rounds; round++) {
      console.error(`${nameOf(id)}: round ${round} of ${rounds}`)
      for (const [count, all] of samples) all.push(await takeTurns(workers.slice(0, count), scale))
    }
    return [...samples].map(([count, all]) => [
      nameOf(id),
      String(count),
      ...[
        middle(all, (each) => each.perSecond),
        Math.max(...all.map((each) => each.longestWaitMs)),
        middle(all, (each) => each.requests),
        middle(all, (each) => each.clientUs / 1_000),
      ].map(formatNumber),
    ])
  } finally {
    await Promise.all(workers.map((worker) => worker.end()))
    await server.end()
  }
}

async function takeTurns(workers: readonly Worker[], scale: number): Promise<Sample> {
  const from = hostNow() + WARM_UP_MS * scale
  const until = from + MEASURED_MS * scale
  const params = { key: 'busy', waiters: 1, holdMs: HOLD_MS, thinkMs: HOLD_MS, from, until }
  const all = await Promise.all(workers.map((worker) => worker.run('countTurns', params)))
  const turns = all.flatMap((each) => each.acquisitions)
  const { overlaps, acquisitions, perSecond, longestWaitMs } = summarizeHandoffs(turns, workers.length, from, until)
  assert.equal(overlaps, 0, `two processes held the key at once, ${overlaps} times`)
  const perGrant = (name: 'requests' | 'cpuUs') => all.reduce((total, each) => total + each[name], 0) / acquisitions
  return { perSecond, longestWaitMs, requests: perGrant('requests'), clientUs: perGrant('cpuUs') }
}
