/** What `guard.each()` does with a real pool and a slow or restarting server. None of it depends on the client. */
import assert from 'node:assert/strict'
import { createReadStream } from 'node:fs'
import { mkdtempDisposable, open, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { createInterface } from 'node:readline'
import { PassThrough } from 'node:stream'
import { after, before, test } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import pg from 'pg'
import { postgresGuard } from '../../../src/fencing/index.js'
import { testLeases } from '../../../src/verification/testing/index.js'
import { type PostgresServer, postgresServer } from '../../support/servers/postgres.js'
import { until } from '../../support/waiting/until.js'

const run = { plannedAt: new Date() }
const lease = (key) => ({ key, fence: 1n })
const range = (length: number) => Array.from({ length }, (_, index) => index)
const options = { step: (item) => item, concurrency: 8 }

let server: PostgresServer
before(async () => {
  server = await postgresServer()
})
after(() => server.end())

function openPool(t, max: number) {
  const pool = new pg.Pool({ ...server.config, max, connectionTimeoutMillis: 20_000 }).on('error', () => {})
  t.after(() => pool.end())
  return pool
}

/** So many items commit at once. Each of their transactions needs a further connection. */
function crowd(pool, together: number) {
  const started = Promise.withResolvers<void>()
  const seen = { calls: 0, open: 0, most: 0, ended: 0 }
  async function work(_item, commit) {
    if (++seen.calls === together) started.resolve()
    await started.promise
    await commit(async (_client) => {
      seen.most = Math.max(seen.most, ++seen.open)
      await pool.query('SELECT 1')
      seen.open--
    }).finally(() => seen.ended++)
  }
  return { seen, work }
}

test('several calls on one pool together leave a connection free', async (t) => {
  const pool = openPool(t, 4)
  const { seen, work } = crowd(pool, 16)
  const results = await Promise.all(
    ['first', 'second'].map((key) => postgresGuard(pool).each(lease(key), run, range(8), options, work)),
  )
  assert.deepEqual(results, Array(2).fill({ done: 8, skipped: 0 }))
  assert.ok(seen.most <= 3, `${seen.most} transactions`)
})

test('a cursor on the same pool does not take the free connection, and later calls get its share', async (t) => {
  const pool = openPool(t, 4)
  const guard = postgresGuard(pool)
  const { seen, work } = crowd(pool, 8)
  async function* cursor() {
    const client = await pool.connect()
    try {
      yield* range(8)
      await until('the items have committed', async () => seen.ended === 8)
    } finally {
      client.release()
    }
  }
  assert.deepEqual(await guard.each(lease('cursor'), run, cursor(), options, work), { done: 8, skipped: 0 })
  assert.ok(seen.most <= 2, `${seen.most} transactions`)

  let open = 0
  await guard.each(lease('array'), run, range(3), options, (_, commit) =>
    commit((_client) => ++open && until('all three are open', async () => open === 3)),
  )
})

async function* cursorOver(pool, length: number) {
  const client = await pool.connect()
  try {
    yield* range(length)
  } finally {
    client.release()
  }
}

for (const max of [1, 4])
  test(`cursors over short lists can take all connections of a pool of ${max}`, { timeout: 60_000 }, async (t) => {
    const pool = openPool(t, max)
    const call = (id) =>
      postgresGuard(pool).each(lease(`short ${max} ${id}`), run, cursorOver(pool, 3), options, (_, commit) => commit())
    assert.deepEqual(await Promise.all(range(max).map(call)), Array(max).fill({ done: 3, skipped: 0 }))
  })

test('a warning names the cause if a cursor over a long list has the only connection', async (t) => {
  const pool = openPool(t, 1)
  const stop = new AbortController()
  const warn = t.mock.method(process, 'emitWarning', () => stop.abort())
  const holder = { ...lease('long'), signal: stop.signal }
  const error = await failure(postgresGuard(pool).each(holder, run, cursorOver(pool, 2_000), options, assert.fail))
  assert.equal(error, stop.signal.reason)
  assert.match(warn.mock.calls[0].arguments[0], /cursors.*hold all of its connections/)
})

test('a source gets only its first read before the token if the pool has room', async (t) => {
  const pool = openPool(t, 4)
  const guard = postgresGuard(pool)
  let reads = 0
  async function* source() {
    while (reads < 3) yield reads++
  }
  const isLocked = Promise.withResolvers<void>()
  const former = guard.write(lease('room'), async (_client) => {
    isLocked.resolve()
    await sleep(400)
    return reads
  })
  await isLocked.promise
  await guard.each({ key: 'room', fence: 2n }, run, source(), options, (_, commit) => commit())
  assert.equal(await former, 1)
})

test('a call inside a step does not wait for the place of that step', async (t) => {
  const guard = postgresGuard(openPool(t, 2))
  const inner = (item) => guard.each(lease(`inner ${item}`), run, range(2), options, (_, commit) => commit())
  const outer = guard.each(lease('outer'), run, range(2), options, (item, commit) => commit((_client) => inner(item)))
  assert.deepEqual(await outer, { done: 2, skipped: 0 })
})

test('goes on after a restart if its items have repeated their commits until the database was back', async (t) => {
  const guard = postgresGuard(openPool(t, 4))
  async function work(item, commit) {
    if (item === 1) {
      await server.stopNow()
      await assert.rejects(commit()).finally(() => server.start())
    }
    await commit()
  }
  const result = await guard.each(lease('restart'), run, range(4), { ...options, concurrency: 1 }, work)
  assert.deepEqual(result, { done: 4, skipped: 0 })
})

/** Resolves with the call's error, and fails instead of hanging. */
async function failure(call) {
  let outcome: unknown[] | undefined
  Promise.allSettled([call]).then((results) => {
    outcome = results
  })
  await until('the call ends', async () => outcome !== undefined)
  assert.equal(outcome[0].status, 'rejected')
  return outcome[0].reason
}

/** A source that is already running gets well ahead while this guard records the token. */
function slowGuard(t) {
  const pool = openPool(t, 9)
  let delay: Promise<void> | undefined
  async function connect() {
    delay ??= sleep(200)
    return delay.then(() => pool.connect())
  }
  return postgresGuard({ totalCount: 0, options: pool.options, connect })
}

async function* wrapped(source) {
  for await (const item of source) yield item
}

test('no line of a file is lost while the token is recorded', { timeout: 60_000 }, async (t) => {
  await using folder = await mkdtempDisposable(join(tmpdir(), 'holdfast-'))
  const file = join(folder.path, 'rows.csv')
  // readline pauses its input once 1,024 lines are waiting.
  await writeFile(
    file,
    range(1_500).map((id) => `${id},${'x'.repeat(100)}\n`),
  )
  const lines = () => createInterface({ input: createReadStream(file) })
  const sources = [async () => (await open(file)).readLines(), lines, () => wrapped(lines())]
  for (const [index, source] of sources.entries()) {
    const byId = { ...options, step: (line) => line.split(',')[0] }
    const result = await slowGuard(t).each(lease('file'), run, await source(), byId, (_, commit) => commit())
    assert.deepEqual(result, index === 0 ? { done: 1_500, skipped: 0 } : { done: 0, skipped: 1_500 })
  }
})

test('no error of a source is lost while the token is recorded', async (t) => {
  const missing = () => createReadStream(new URL('no such file', import.meta.url))
  const lines = () => createInterface({ input: missing() })
  for (const source of [lines, () => wrapped(lines()), () => wrapped(missing())]) {
    const error = await failure(slowGuard(t).each(lease('missing'), run, source(), options, assert.fail))
    assert.equal(error.code, 'ENOENT')
  }
})

for (const [when, reason, end] of [
  ['the lease is lost', /./, (lose) => lose('waiting')],
  ['another branch of the work throws', 'work-failed', () => Promise.reject(new Error('another branch'))],
])
  test(`the wait for a connection ends if ${when}`, async (t) => {
    const [pool, stream] = [openPool(t, 1), new PassThrough()]
    const { leases, lose, close } = testLeases()
    t.after(close)
    const taken = await pool.connect()
    let call: Promise<unknown>
    function work(lease) {
      call = postgresGuard(pool).each(lease, run, stream, options, assert.fail)
      return Promise.all([call, until('it waits', async () => pool.waitingCount > 0).then(() => end(lose))])
    }
    const ended = failure(leases.run('waiting', work)).then(() => failure(call))
    const error = await ended.finally(() => taken.release())
    assert.throws(() => assert.fail(error), { code: 'ERR_LEASE_LOST', reason })
    assert.equal(stream.destroyed, true)
  })

test('an abort closes a cursor whose connection a running item is waiting for', async (t) => {
  const pool = openPool(t, 1)
  const stop = new AbortController()
  let client: pg.PoolClient
  let committedItems = 0
  async function* cursor() {
    try {
      yield* range(2_000)
    } finally {
      client.release()
    }
  }
  async function work(_item, commit) {
    client = await pool.connect()
    const committed = commit()
    await until('the step waits', async () => pool.waitingCount > 0)
    stop.abort()
    await committed
    committedItems++
  }
  const holder = { ...lease('closing'), signal: stop.signal }
  const error = await failure(postgresGuard(pool).each(holder, run, cursor(), { ...options, concurrency: 1 }, work))
  assert.deepEqual([error, committedItems], [stop.signal.reason, 1])
})

test('deleting old markers reads each of them only a few times', async (t) => {
  const pool = openPool(t, 1)
  const guard = postgresGuard(pool, { table: 'pruned' })
  const night = (time) =>
    guard.each(lease('nightly'), { plannedAt: new Date(time) }, [1], options, (_, commit) => commit())
  const daysAgo = (days) => Date.now() - days * 86_400_000
  const insert = (days, count, committedAt = daysAgo(days)) =>
    pool.query(`INSERT INTO pruned SELECT $1::text || n, '', $2 FROM generate_series(1, $3::int) AS n`, [
      `holdfast:once:["default","nightly"]:time:${new Date(daysAgo(days)).toISOString()}:`,
      committedAt,
      count,
    ])
  await night(daysAgo(93))
  // The markers of a recent backfill stay, and come before those to delete.
  await insert(93, 3_000, Date.now())
  await insert(92, 10_000)
  for (const days of range(89)) await insert(days, 1_000)
  // With the default costs, PostgreSQL prefers to scan a table that is this small.
  await pool.query('ANALYZE pruned; SET random_page_cost = 1.1')
  async function counters() {
    await pool.query('SELECT pg_stat_force_next_flush()')
    const columns = '(seq_tup_read + idx_tup_fetch)::int AS read, n_tup_del::int AS deleted'
    return (await pool.query(`SELECT ${columns} FROM pg_stat_user_tables WHERE relname = 'pruned'`)).rows[0]
  }
  const start = await counters()
  await night(Date.now())
  const { read, deleted } = await counters()
  assert.equal(deleted, 10_000)
  assert.ok(read - start.read <= 4 * deleted, `${read - start.read} rows were read`)
})
