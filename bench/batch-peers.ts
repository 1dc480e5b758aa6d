/**
 * Compares `guard.each()` with plain transactions and with pg-boss, which it installs in `tools/schedulers`. An item is
 * one INSERT. Each contestant gets a process and a new PostgreSQL server, behind a relay that delays every reply by
 * 20 ms. The network decides the result, so each is measured once.
 *
 * The time starts when the tables exist and the pool is connected. It includes acquiring and releasing holdfast's
 * lease, which is in the same database and has connections of its own, and inserting pg-boss's jobs. A retry repeats
 * the whole job, and must skip every item. The relay counts the server's ReadyForQuery messages as round trips.
 *
 * A second table has items that call a `@Transactional()` service, also with transactions of 300 ms. It has a tenth of
 * the items, because joined transactions take turns.
 *
 * The run fails unless each item is done once. It reports a missed goal without failing.
 *
 * - `--items N` sets the number of items.
 * - `--only ID,…` selects from the contestants in `contestants/batches.ts`.
 */
import assert from 'node:assert/strict'
import { fork } from 'node:child_process'
import { once } from 'node:events'
import type { Socket } from 'node:net'
import { parseArgs } from 'node:util'
import { formatNumber, table } from '../scripts/results/table.js'
import { relay } from '../test/support/network/relay.js'
import { establishedPostgres } from '../test/support/servers/postgres.js'
import { BATCH_CONTESTANTS, type BatchContestantId, POOL_SIZE, TRANSACTIONS } from './contestants/batches.js'
import { installSchedulers } from './contestants/schedulers.js'
import { parseItems, parseOnly } from './support/batch-options.js'
import type { Setup } from './support/batch-worker.js'

export const summary = 'each() beside plain transactions and pg-boss: [--items 2000] [--only ID,...]'

const ROUND_TRIP_MS = 20
const GOAL_RATIO = 2
const GOAL_OPEN_WITH_RATIO = 4
const GOAL_RETRY_ROUND_TRIPS = 30
const READY_FOR_QUERY = 'Z'.charCodeAt(0)

interface Cost {
  readonly seconds: number
  readonly roundTrips: number
}
interface Result {
  readonly first: Cost
  readonly retry: Cost | undefined
  readonly serverVersion: string
}

/** A message of the server has one byte for its type, and then its length without that byte. */
async function countingRelay(port: number) {
  const unread = new WeakMap<Socket, Buffer>()
  let roundTrips = 0
  const proxy = await relay(port, (chunk, client) => {
    let rest = Buffer.concat([unread.get(client) ?? Buffer.alloc(0), chunk])
    for (; rest.length >= 5 && rest.length > rest.readInt32BE(1); rest = rest.subarray(1 + rest.readInt32BE(1)))
      if (rest[0] === READY_FOR_QUERY) roundTrips++
    unread.set(client, rest)
    setTimeout(() => client.write(chunk), ROUND_TRIP_MS)
  })
  return { port: proxy.port, roundTrips: () => roundTrips, [Symbol.dispose]: proxy.close }
}

async function measure(id: BatchContestantId, items: number): Promise<Result> {
  await using stack = new AsyncDisposableStack()
  const server = stack.adopt(await establishedPostgres(), (started) => started.end())
  // Without a unique index, an item that is done twice leaves two rows.
  await server.sql('CREATE TABLE invoices (id integer NOT NULL)')
  const proxy = stack.use(await countingRelay(server.port))
  const directUrl = server.url()
  const setup: Setup = { id, items, directUrl, url: directUrl.replace(`:${server.port}`, `:${proxy.port}`) }
  const worker = fork(new URL('support/batch-worker.js', import.meta.url), [JSON.stringify(setup)])
  const exit = once(worker, 'exit')
  stack.defer(async () => {
    worker.kill('SIGKILL')
    await exit
  })
  const reply = () => Promise.race([once(worker, 'message'), exit.then(() => Promise.reject(new Error(`${id} died`)))])
  async function attempt(): Promise<Cost> {
    const [from, before] = [performance.now(), proxy.roundTrips()]
    worker.send('start')
    await reply()
    const cost = { seconds: (performance.now() - from) / 1_000, roundTrips: proxy.roundTrips() - before }
    const counts = await server.sql('SELECT unnest(ARRAY[count(*), count(DISTINCT id)]) FROM invoices')
    assert.deepEqual(counts.map(Number), [items, items], `${id} must do each item once`)
    return cost
  }
  await reply()
  const first = await attempt()
  const retry = BATCH_CONTESTANTS[id].canRetry ? await attempt() : undefined
  const [serverVersion = ''] = await server.sql("SELECT split_part(current_setting('server_version'), ' ', 1)")
  return { first, retry, serverVersion }
}

function printResults(results: ReadonlyMap<BatchContestantId, Result>, items: number): void {
  const [{ serverVersion }] = results.values()
  console.log(`${items.toLocaleString('en')} items of one INSERT each, on PostgreSQL ${serverVersion}.`)
  console.log(`The round trip is ${ROUND_TRIP_MS} ms. Each pool has ${POOL_SIZE} connections, and runs up to`)
  console.log(
    `${TRANSACTIONS} transactions at a time. pg-boss has transactional workers with \`burstWhenBatchFull\`.\n`,
  )
  const rows = [...results].map(([id, { first, retry }]) => [
    BATCH_CONTESTANTS[id].name,
    String(BATCH_CONTESTANTS[id].size),
    first.seconds.toFixed(1),
    (first.roundTrips / items).toFixed(1),
    retry ? String(retry.roundTrips) : '-',
  ])
  console.log(
    table(['Method', 'Items a transaction', 'Seconds', 'Round trips an item', 'Round trips of a retry'], rows),
  )
}

function printGoals(results: ReadonlyMap<BatchContestantId, Result>, items: number): void {
  const ours = [...results]
    .filter(([id]) => id.startsWith('each'))
    .map(([id, { first, retry }]) => {
      const { name, size } = BATCH_CONTESTANTS[id]
      const peer = results.get(size === 1 ? 'pg-boss' : 'pg-boss-20')
      return { id, name, size, retry, rate: items / first.seconds, ratio: peer && peer.first.seconds / first.seconds }
    })
  if (ours.length === 0) return
  const rows = ours.map(({ name, size, rate, ratio }) => [
    name,
    `${size}`,
    formatNumber(rate),
    ratio?.toFixed(2) ?? '-',
  ])
  console.log(`\n${table(['Method', 'Items a transaction', 'Items a second', 'Rate / pg-boss'], rows)}\n`)
  const goal = (text: string, missed: readonly { id: string }[]) =>
    console.log(
      `- goal: ${text}; goal met: ${missed.length > 0 ? `no, not by ${missed.map(({ id }) => id).join(', ')}` : 'yes'}`,
    )
  if (results.has('pg-boss'))
    goal(
      `${GOAL_RATIO} times the rate of pg-boss with one item a transaction`,
      ours.filter(({ size, ratio = 0 }) => size === 1 && ratio < GOAL_RATIO),
    )
  goal(
    `a retry takes at most ${GOAL_RETRY_ROUND_TRIPS} round trips`,
    ours.filter(({ retry }) => retry && retry.roundTrips > GOAL_RETRY_ROUND_TRIPS),
  )
}

function printServices(results: ReadonlyMap<BatchContestantId, Result>, items: number): void {
  console.log(
    `\n${items.toLocaleString('en')} items, which \`each()\` passes to a service of nestjs-cls on Prisma 7.\n`,
  )
  const rows = [...results].map(([id, { first, retry }]) => [
    BATCH_CONTESTANTS[id].name,
    `${BATCH_CONTESTANTS[id].serviceMs} ms`,
    (items / first.seconds).toFixed(1),
    (first.roundTrips / items).toFixed(1),
    String(retry?.roundTrips),
  ])
  console.log(
    table(['Method', "Service's time", 'Items a second', 'Round trips an item', 'Round trips of a retry'], rows),
  )
  const [opened, joined] = [results.get('open-with-300ms'), results.get('join-300ms')]
  if (!opened || !joined) return
  const ratio = joined.first.seconds / opened.first.seconds
  console.log(
    `\n- goal: at 300 ms, \`openWith\` has ${GOAL_OPEN_WITH_RATIO} times the rate of \`join()\`; ` +
      `goal met: ${ratio >= GOAL_OPEN_WITH_RATIO ? 'yes' : 'no'}, with ${ratio.toFixed(1)} times`,
  )
}

export async function run(args: readonly string[]): Promise<void> {
  const options = { items: { type: 'string', default: '2000' }, only: { type: 'string' } } as const
  const { values } = parseArgs({ args: [...args], options })
  const items = parseItems(values.items, 1)
  const ids = parseOnly(values.only, Object.keys(BATCH_CONTESTANTS) as BatchContestantId[])
  if (ids.some((id) => id.startsWith('pg-boss'))) installSchedulers()
  const serviceItems = Math.ceil(items / 10)
  const results = new Map<BatchContestantId, Result>()
  const serviceResults = new Map<BatchContestantId, Result>()
  for (const id of ids) {
    console.error(id)
    if (BATCH_CONTESTANTS[id].serviceMs === undefined) results.set(id, await measure(id, items))
    else serviceResults.set(id, await measure(id, serviceItems))
  }
  if (results.size > 0) printResults(results, items)
  printGoals(results, items)
  if (serviceResults.size > 0) printServices(serviceResults, serviceItems)
}
