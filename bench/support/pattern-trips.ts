/** The round trips of semaphores, groups and read-write locks, beside those of redis-semaphore and redlock. */
import assert from 'node:assert/strict'
import { table } from '../../scripts/results/table.js'
import { newKey, PATTERN_CALLS, type PatternCall, patternCosts } from '../../test/support/checks/pattern-costs.js'
import { type Cost, countingRelay, leastCost } from '../../test/support/network/counting-relay.js'
import { mysqlServer } from '../../test/support/servers/mariadb.js'
import { postgresServer } from '../../test/support/servers/postgres.js'
import { redisServer } from '../../test/support/servers/redis.js'
import { connect } from './connect.js'
import { load, versionOf } from './peers.js'

type Costs = Partial<Record<PatternCall, Cost>>

export async function patternRoundTrips(): Promise<string> {
  await using stack = new AsyncDisposableStack()
  const servers = await Promise.all([redisServer(), postgresServer(), mysqlServer('mysql9')])
  const [redis, postgres, mysql] = servers
  for (const server of servers) stack.defer(() => server.end())
  const columns: Record<string, Costs> = {
    Redis: await patternCosts(`${redis.url()}?trust-restart=yes`),
    'PostgreSQL table': await patternCosts(postgres.url()),
    'MySQL table': await patternCosts(mysql.database.url),
    'Other libraries': await peerCosts(redis.port),
  }
  const row = (title: string, cell: (costs: Costs) => string | number | undefined) => [
    title,
    ...Object.values(columns).map((costs) => String(cell(costs) ?? '-')),
  ]
  const rows = Object.entries(PATTERN_CALLS).map(([call, title]) => row(title, (costs) => costs[call]?.trips))
  const traffic = (call: PatternCall) => (costs: Costs) => costs[call] && (costs[call].bytes / 1_000).toFixed(1)
  return (
    'Round trips until the work starts or the call is refused, counted by a relay. Traffic includes the release.\n' +
    `The other libraries are redlock ${versionOf('redlock-5')} for keys, and redis-semaphore ` +
    `${versionOf('redis-semaphore')} for permits.\n\n` +
    table(
      ['Call', ...Object.keys(columns)],
      [
        ...rows,
        row('Traffic of a free permit, kB', traffic('free')),
        row('Traffic of a refusal by 1,000, kB', traffic('refusedBy1000')),
        row('Traffic of a write lock, kB', traffic('write')),
      ],
    )
  )
}

async function peerCosts(port: number): Promise<Costs> {
  const { MultiSemaphore, Semaphore } = load('redis-semaphore')
  using link = await countingRelay(port)
  const [near, far] = await Promise.all([connect(port), connect(link.port)])
  using _clients = { [Symbol.dispose]: () => [near, far].map((client) => client.disconnect()) }
  const redlock = new (load('redlock-5').default)([far])
  const options = { lockTimeout: 120_000, refreshInterval: 0, acquireAttemptsLimit: 1, retryInterval: 0 }
  const cost = (call: (work: () => void) => Promise<unknown>) => leastCost(() => link.measure(call))
  const keys = (length: number) =>
    cost(async (work) => {
      const lock = await redlock.acquire(Array.from({ length }, newKey), 30_000)
      work()
      await lock.release()
    })
  const attempt = (create, isGranted: boolean) =>
    cost(async (work) => {
      const permit = create()
      assert.equal(await permit.tryAcquire(), isGranted)
      work()
      if (isGranted) await permit.release()
    })
  const permit = async (limit: number, held: number) => {
    const key = newKey()
    await Promise.all(Array.from({ length: held }, () => new Semaphore(near, key, limit, options).acquire()))
    return attempt(() => new Semaphore(far, key, limit, options), held < limit)
  }
  const last = await permit(1_000, 999)
  return {
    plain: await keys(1),
    free: await permit(1_000, 0),
    last,
    again: last,
    refusedBy5: await permit(5, 5),
    refusedBy1000: await permit(1_000, 1_000),
    many: await attempt(() => new MultiSemaphore(far, newKey(), 20, 4, options), true),
    group: await keys(4),
  }
}
