/** How `guard.each()` shares a pool, and what it does if the database restarts. Neither depends on the client. */
import assert from 'node:assert/strict'
import { after, before, test } from 'node:test'
import pg from 'pg'
import { postgresGuard } from '../../../src/fencing/index.js'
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
