/**
 * Saturates a semaphore. Three clients in one process have 20 callers each, which hold a permit for 100 ms and ask
 * again at once. The server is 10 ms away. The clients start 200 ms apart, and the first second is not measured.
 */
import assert from 'node:assert/strict'
import { setTimeout as sleep } from 'node:timers/promises'
import { formatNumber, table } from '../../scripts/results/table.js'
import { connect } from '../../src/connect/index.js'
import { tcpProxy } from '../../src/verification/faults/index.js'
import { newKey } from '../../test/support/checks/pattern-costs.js'
import { withPort } from '../../test/support/servers/loopback-url.js'
import { postgresServer } from '../../test/support/servers/postgres.js'
import { redisServer } from '../../test/support/servers/redis.js'
import { connect as connectRedis } from './connect.js'
import { load, versionOf } from './peers.js'

const [CLIENTS, CALLERS] = [3, 20]
const [HOLD_MS, ROUND_TRIP_MS, WARM_UP_MS, MEASURED_MS] = [100, 10, 1_000, 8_000]

type Run = (work: () => Promise<void>) => Promise<unknown>
type Open = (port: number, key: string, limit: number, stack: AsyncDisposableStack) => Promise<Run>

const holdfast =
  (url: string): Open =>
  async (port, key, limit, stack) => {
    const leases = stack.use(await connect(withPort(url, port), { onWarning() {} }))
    return (work) => leases.semaphore(key, { limit }).run(work)
  }

const redisSemaphore: Open = async (port, key, limit, stack) => {
  const client = stack.adopt(await connectRedis(port), (each) => each.disconnect())
  const { Semaphore } = load('redis-semaphore')
  return async (work) => {
    const permit = new Semaphore(client, key, limit, { acquireTimeout: Number.POSITIVE_INFINITY })
    await permit.acquire()
    await work().finally(() => permit.release())
  }
}

export async function saturatedSemaphores(): Promise<string> {
  await using stack = new AsyncDisposableStack()
  const [redis, postgres] = await Promise.all([redisServer(), postgresServer()])
  for (const server of [redis, postgres]) stack.defer(() => server.end())
  const contestants: [name: string, port: number, open: Open][] = [
    ['holdfast, Redis', redis.port, holdfast(`${redis.url()}?trust-restart=yes`)],
    ['holdfast, PostgreSQL table', postgres.port, holdfast(postgres.url())],
    [`redis-semaphore ${versionOf('redis-semaphore')}`, redis.port, redisSemaphore],
  ]
  const rows: string[][] = []
  for (const limit of [5, 50])
    for (const [name, port, open] of contestants) rows.push([name, `${limit}`, ...(await saturate(port, open, limit))])
  return (
    `${CLIENTS * CALLERS} callers hold a permit for ${HOLD_MS} ms each, at a round trip of ${ROUND_TRIP_MS} ms.\n\n` +
    table(['Library', 'Permits', 'Time in use', 'Longest wait, ms'], rows)
  )
}

async function saturate(port: number, open: Open, limit: number): Promise<string[]> {
  await using stack = new AsyncDisposableStack()
  const proxy = stack.adopt(await tcpProxy({ port }), (each) => each.close())
  proxy.delay(ROUND_TRIP_MS / 2)
  const key = newKey()
  const clients = await Promise.all(Array.from({ length: CLIENTS }, () => open(proxy.port, key, limit, stack)))
  for (const run of clients) await run(async () => {})
  const from = performance.now() + WARM_UP_MS
  const to = from + MEASURED_MS
  let [working, usedMs, longestWaitMs] = [0, 0, 0]
  const call = async (run: Run) => {
    const askedAt = performance.now()
    await run(async () => {
      const startedAt = performance.now()
      assert.ok(++working <= limit, 'the limit is exceeded')
      await sleep(HOLD_MS)
      working--
      usedMs += Math.max(Math.min(performance.now(), to) - Math.max(startedAt, from), 0)
      longestWaitMs = Math.max(longestWaitMs, startedAt - askedAt)
    })
  }
  const caller = async (run: Run, startMs: number) => {
    await sleep(startMs)
    while (performance.now() < to) await call(run)
  }
  const callersOf = (run: Run, client: number) =>
    Array.from({ length: CALLERS }, (_, n) => caller(run, 200 * client + (n * HOLD_MS) / CALLERS))
  await Promise.all(clients.flatMap(callersOf))
  return [`${Math.round((100 * usedMs) / MEASURED_MS / limit)}%`, formatNumber(longestWaitMs)]
}
