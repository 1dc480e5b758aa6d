/** At a promotion, tokens that `fenceFloor` has put far ahead of the clock skip. Where they cannot, the store warns. */
import assert from 'node:assert/strict'
import { EventEmitter, once } from 'node:events'
import { after, afterEach, beforeEach, test } from 'node:test'
import { setImmediate as nextTurn, setTimeout as sleep } from 'node:timers/promises'
import { virtualEnvironment } from '../../../lab/simulation/index.js'
import { connect } from '../../../src/connect/index.js'
import { createLeases } from '../../../src/index.js'
import { systemEnvironment } from '../../../src/runtime/environment.js'
import { mysqlTableBackend } from '../../../src/stores/mysql/table/backend.js'
import { adaptClient } from '../../../src/stores/mysql/table/client.js'
import { PRIMARY_ID } from '../../../src/stores/mysql/table/statements.js'
import { mysqlTableStore } from '../../../src/stores/mysql.js'
import { resolveTableOptions } from '../../../src/stores/sql-table/options.js'
import { deferred } from '../../../src/util/async.js'
import { tcpProxy } from '../../../src/verification/faults/index.js'
import { SKIP_WAIT } from '../../support/checks/table-failover.js'
import { mysqlDatabase, tableClients } from '../../support/checks/table-liveness.js'
import { plainClaim } from '../../support/core/claims.js'
import { relay } from '../../support/network/relay.js'
import { mariadbServer } from '../../support/servers/mariadb.js'
import { until } from '../../support/waiting/until.js'

const server = await mariadbServer()
const pool = server.pool()
after(() => pool.end().finally(() => server.end()))

const FLOOR = 2n ** 53n
const WAIT = { waitMs: 30_000 }
const opened = []

beforeEach(() => pool.query('DROP TABLE IF EXISTS holdfast_leases, holdfast_pruned_fence'))
afterEach(() => Promise.all(opened.splice(0).map((leases) => leases.close())))

function client(fenceFloor?: bigint, database = pool) {
  const warnings: string[] = []
  const onWarning = ({ code, message }) => code === 'HOLDFAST_FENCE_WENT_BACK' && warnings.push(message)
  const leases = createLeases(mysqlTableStore(database, SKIP_WAIT), { onWarning, fenceFloor, ttlMs: 30_000 })
  opened.push(leases)
  return { leases, warnings, grant: (key: string) => leases.run(key, WAIT, ({ fence }) => fence) }
}

const promote = () => server.sql('SET GLOBAL server_id = @@global.server_id + 1')

/** A new store prunes after its first grant. */
async function prune(key: string) {
  const exists = async () => (await pool.query('SELECT 1 FROM holdfast_leases WHERE name = ?', [key]))[0].length > 0
  for (let attempts = 0; await exists(); attempts++) {
    assert.ok(attempts < 100, 'the row was not pruned')
    await client().grant('pruning')
    await sleep(100)
  }
}

function assertWarned({ warnings }, key: string) {
  assert.equal(warnings.length, 1)
  assert.ok(
    warnings[0].includes(`promoted, but that may not have advanced every fencing token of "${key}"`),
    warnings[0],
  )
}

test('a promotion that advances the token gives no warning', async () => {
  const witness = client()
  const before = await witness.grant('low')
  await promote()
  assert.ok((await witness.grant('low')) > before + 2n ** 36n)
  assert.deepEqual(witness.warnings, [])
})

const SKIP = 2n ** 26n
/** Pruning and repeated attempts can each add a few tokens. */
const skipsIn = (fence: bigint) => (fence - FLOOR) / SKIP

test('each promotion makes a token with the floor skip once', async () => {
  const witness = client(FLOOR)
  assert.equal(skipsIn(await witness.grant('high')), 0n)
  for (const promotions of [1n, 2n]) {
    await promote()
    for (const each of [witness, client(FLOOR)]) assert.equal(skipsIn(await each.grant('high')), promotions)
  }
  assert.deepEqual(witness.warnings, [])
})

test('a promotion whose skip was not replicated is made up for', async () => {
  await client(FLOOR).grant('high')
  await pool.query("UPDATE holdfast_leases SET fence = 1 WHERE name = 'primary'")
  await promote()
  assert.equal(skipsIn(await client().grant('high')), 2n)
})

test('a second promotion skips further, even if the replica has missed every grant since the first', async () => {
  await client(FLOOR).grant('high')
  await promote()
  assert.equal(skipsIn(await client().grant('high')), 1n)
  await Promise.all(opened.map((leases) => leases.close()))
  await server.sql("DELETE FROM holdfast_leases WHERE name = 'high'", 'DELETE FROM holdfast_pruned_fence')
  await promote()
  assert.equal(skipsIn(await client().grant('high')), 2n)
})

for (const key of ['high', 'never used'])
  test(`"${key}" skips after the row with the floor was pruned`, async () => {
    const witness = client()
    await witness.grant('low')
    await client(FLOOR).grant('high')
    await prune('high')
    await promote()
    assert.ok((await witness.grant(key)) >= FLOOR + SKIP)
    assert.deepEqual(witness.warnings, [])
  })

const INSERT = 'INSERT INTO holdfast_leases (id, namespace, name, version, expires_at, fence_floor)'
/** Puts a row with the floor at the start of the table, or at its end. */
const addFloor = (digit: '0' | 'f') =>
  pool.query(`${INSERT} VALUES (UNHEX(REPEAT('${digit}', 64)), 'n', '${digit}', '', 9e15, ${FLOOR})`)

async function fill(rows: number) {
  await client().grant('low')
  await pool.query(`${INSERT} SELECT UNHEX(RPAD(HEX(seq + 1e6), 64, 0)), 'n', seq, '', 9e15, 0 FROM seq_1_to_${rows}`)
}

test('the skip finds a floor on the last page of a large table', async () => {
  await fill(20_100)
  await addFloor('f')
  await promote()
  assert.equal(skipsIn(await client().grant('low')), 1n)
})

test('a scan starts again if another server becomes the primary between two pages', async () => {
  await fill(20_100)
  await promote()
  let pages = 0
  async function query(text, values) {
    const result = await pool.query(text, values)
    // The next primary has a floor in the page that has just been read.
    if (text.includes(') scanned') && ++pages === 1) await addFloor('0').then(promote)
    return result
  }
  assert.equal(skipsIn(await client(undefined, { query }).grant('low')), 1n)
})

for (const [situation, connectionId, ageMs] of [
  ['used another connection', 'second', 0],
  ['is no longer recent', 'first', 1_000],
] as const)
  test(`a poll does not hide a promotion from the next grant if it ${situation}`, async () => {
    const environment = virtualEnvironment(1)
    const adapted = adaptClient(pool)
    const backend = mysqlTableBackend(adapted, resolveTableOptions('test', { ...SKIP_WAIT, environment }))
    const [polling, granting] = ['first', connectionId].map((id) => backend.dialect(adapted.query, { id }))
    const claim = plainClaim('waiter', { key: { namespace: 'default', name: 'polled' }, ttlMs: 30_000 })
    await polling.inspectServer()
    await polling.acquire([claim])
    await polling.release([claim])
    await polling.poll([claim.key])
    await promote()
    await environment.advance(ageMs)
    assert.deepEqual(await granting.acquire([claim]), [{ kind: 'postponed' }])
    assert.deepEqual(await granting.read([claim.key]), [null], 'a token was taken before the skip')
  })

/** The table needs six pages, and this process ends after five, as one does whose call has timed out. */
async function grantBriefly(): Promise<bigint | undefined> {
  let pages = 0
  const ended = new AbortController()
  async function query(text, values) {
    if (text.includes(') scanned') && ++pages > 5) ended.abort()
    ended.signal.throwIfAborted()
    return pool.query(text, values)
  }
  const granted = client(undefined, { query }).leases.run(
    'low',
    { ...WAIT, signal: ended.signal },
    (each) => each.fence,
  )
  return granted.catch((error) => (ended.signal.aborted ? undefined : Promise.reject(error)))
}

test('processes that end during the scan continue it, unless another server has become the primary', async () => {
  await fill(100_100)
  await addFloor('0')
  await promote()
  assert.equal(await grantBriefly(), undefined)
  assert.equal(skipsIn(await grantBriefly()), 1n)

  for (const [change, skips] of [
    ['+ 1', 11n],
    ['- 1', 21n],
  ]) {
    await promote()
    assert.equal(await grantBriefly(), undefined)
    // The next primary, which is a third server or the former one, has a higher floor in a page that was scanned.
    await pool.query(
      `UPDATE holdfast_leases SET fence_floor = ${FLOOR + (skips - 1n) * SKIP} WHERE id = UNHEX(REPEAT(0, 64))`,
    )
    await server.sql(`SET GLOBAL server_id = @@global.server_id ${change}`)
    assert.equal(skipsIn(await client().grant('low')), skips)
  }
})

test("at 60 ms, stores from a URL and on the application's pool finish a long scan together", async (t) => {
  await fill(200_100)
  await addFloor('f')
  const { open, warnings } = tableClients(t, mysqlDatabase(server, SKIP_WAIT))
  const clients = await Promise.all(
    [false, true, true].map((isShared) => open({ roundTripMs: 60, isShared, ttlMs: 30_000 })),
  )
  const grantAll = (key: string) =>
    Promise.all(clients.map(({ leases }, index) => leases.run(`${key} ${index}`, WAIT, ({ fence }) => fence)))
  await grantAll('before')
  await promote()
  for (const key of ['a', 'b', 'c']) assert.deepEqual((await grantAll(key)).map(skipsIn), [1n, 1n, 1n])
  assert.equal(warnings.filter(({ code }) => code === 'HOLDFAST_FENCE_WENT_BACK').length, 0)
})

test('a call that times out during the scan names it, and a timeout after the scan does not', async (t) => {
  await fill(20_100)
  await promote()
  let pages = 0
  let stall = { applies: (text: string) => text.includes(') scanned') && ++pages > 1, end: deferred() }
  t.after(() => stall.end.resolve())
  async function query(text, values) {
    if (stall.applies(text)) await stall.end.promise
    return pool.query(text, values)
  }
  // The store explains only by a recent page, so its clock stands still.
  const system = systemEnvironment()
  const now = system.clock.now()
  const clock = { now: () => now, wall: () => system.clock.wall(), timer: (...args) => system.clock.timer(...args) }
  const store = mysqlTableStore({ query }, { ...SKIP_WAIT, environment: { ...system, clock } })
  const leases = createLeases(store, { ttlMs: 30_000, callTimeoutMs: 3_000, onWarning() {} })
  opened.push(leases)
  await assert.rejects(leases.tryAcquire('low'), /timed out.*a replica was promoted.* whole lease table.*try again/)
  stall.end.resolve()
  await leases.run('low', WAIT, () => {})

  stall = { applies: () => true, end: deferred() }
  await assert.rejects(
    leases.tryAcquire('low'),
    ({ message }) => /timed out/.test(message) && !/promoted/.test(message),
  )
  stall.end.resolve()
})

const isScan = (text: string) => text.includes(') scanned')

test('the scan continues after its caller has given up', async () => {
  await fill(100_100)
  await promote()
  const caller = new AbortController()
  function query(text, values) {
    if (isScan(text)) caller.abort()
    return pool.query(text, values)
  }
  await assert.rejects(client(undefined, { query }).leases.acquire('low', { ...WAIT, signal: caller.signal }))
  const count = () => server.sql("SELECT fence FROM test.holdfast_leases WHERE name = 'primary'")
  await until('the promotion is recorded', async () => Number(await count()) === 1)
})

test('a page of the scan that is never answered does not block later calls', async () => {
  await client(FLOOR).grant('high')
  await promote()
  let pages = 0
  const query = (text, values) => (isScan(text) && ++pages === 1 ? new Promise(() => {}) : pool.query(text, values))
  const options = { ttlMs: 30_000, callTimeoutMs: 1_000, waitForStore: true, onWarning() {} }
  const leases = createLeases(mysqlTableStore({ query }, SKIP_WAIT), options)
  opened.push(leases)
  assert.equal(skipsIn(await leases.run('low', WAIT, ({ fence }) => fence)), 1n)
})

test('the scan stops when its store is closed', async () => {
  await fill(40_100)
  await promote()
  const [caller, page, sent] = [new AbortController(), deferred(), []]
  async function query(text, values) {
    // Each later step would begin by reading the primary's row.
    if (!isScan(text) && !(sent.length > 0 && text.includes(PRIMARY_ID))) return pool.query(text, values)
    caller.abort()
    sent.push(page.promise.then(() => pool.query(text, values)))
    return sent.at(-1)
  }
  const store = mysqlTableStore({ query }, SKIP_WAIT)
  const leases = createLeases(store, { ttlMs: 30_000, onWarning() {} })
  await assert.rejects(leases.acquire('low', { ...WAIT, signal: caller.signal }))
  await leases.close()
  await store.close()
  page.resolve()
  await sent[0]
  await nextTurn()
  assert.equal(sent.length, 1)
})

for (const rows of [10, 40_100])
  test(`a scan of ${rows} rows records no promotion on the former primary, if the pool reaches both`, async (t) => {
    const former = await mariadbServer()
    const [formerPool, mixed] = [former.pool(), server.pool()]
    t.after(() => Promise.all([formerPool.end(), mixed.end()]).finally(() => former.end()))
    await former.sql('SET GLOBAL server_id = 1000000')
    await client(undefined, formerPool).grant('low')
    await fill(rows)
    await pool.query("UPDATE holdfast_leases SET fence_floor = 1000000 WHERE name = 'primary'")
    // Once the scan has begun, each connection that is borrowed leads to the former primary.
    let hasScanned = false
    mixed.on('acquire', (connection) => {
      const send = Object.getPrototypeOf(connection).query.bind(connection)
      const target = hasScanned ? formerPool.pool.query.bind(formerPool.pool) : send
      connection.query = (statement, ...rest) => {
        hasScanned ||= isScan(statement.sql ?? statement)
        return target(statement, ...rest)
      }
    })
    await client(undefined, mixed).grant('other')
    assert.ok(hasScanned)
    assert.equal(Number(await former.sql("SELECT fence FROM test.holdfast_leases WHERE name = 'primary'")), 0)
  })

const outcomeOf = async ({ leases }, key: string) => (await leases.history(key))?.runs[0].outcome

async function startIsRecorded(operator, key: string) {
  await until('the start is recorded', async () => (await outcomeOf(operator, key)) === 'running')
  await until('the history is free', async () => !(await operator.leases.inspect(`${key}#holdfast-history`)))
}

for (const isFull of [false, true])
  test(`at 60 ms, a job records its end without the scan, on a pool that is ${isFull ? 'full' : 'idle'}`, async (t) => {
    const key = `job ${isFull}`
    const operator = client(FLOOR)
    await operator.grant('high')
    const proxy = await tcpProxy({ port: server.port, latencyMs: 60 })
    const shared = server.pool({ port: proxy.port, connectionLimit: 2 })
    const leases = createLeases(mysqlTableStore(shared, SKIP_WAIT), {
      ttlMs: 30_000,
      waitForStore: true,
      onWarning() {},
    })
    const borrowed: { release(): void }[] = []
    t.after(async () => {
      for (const connection of borrowed) connection.release()
      await leases.close()
      await shared.end()
      await proxy.close()
    })
    const primaryRow = () =>
      server.sql("SELECT fence, fence_floor, label FROM test.holdfast_leases WHERE name = 'primary'")
    const before = await primaryRow()
    await leases.once(key, { slot: 'only', ...WAIT }, async () => {
      await startIsRecorded(operator, key)
      if (isFull) borrowed.push(...(await Promise.all([shared.getConnection(), shared.getConnection()])))
      await promote()
    })
    await leases.close()
    assert.equal(await outcomeOf(operator, key), 'succeeded')
    assert.deepEqual(await primaryRow(), before)
    assert.equal(skipsIn(await operator.grant(key)), 1n)
  })

/** Connects at 60 ms, through a relay that waits for `intercept` before it forwards each statement. */
async function intercepted(
  t,
  intercept: (text: string, chunk: Buffer) => unknown,
  { size = 4, isShared = false } = {},
) {
  const inner = await relay(
    server.port,
    (chunk, client) => client.write(chunk),
    (chunk, upstream) => void Promise.resolve(intercept(String(chunk), chunk)).then(() => upstream.write(chunk)),
  )
  const proxy = await tcpProxy({ port: inner.port, latencyMs: 60 })
  const options = { ttlMs: 60_000, callTimeoutMs: 15_000, waitForStore: true, onWarning() {} }
  const shared = isShared ? server.pool({ port: proxy.port, connectionLimit: size }) : undefined
  const leases = shared
    ? createLeases(mysqlTableStore(shared, SKIP_WAIT), options)
    : await connect(`${mysqlDatabase(server, SKIP_WAIT).url(proxy.port)}&max-connections=${size}`, options)
  t.after(() =>
    leases
      .close()
      .finally(() => shared?.end())
      .finally(() => proxy.close().finally(inner.close)),
  )
  return leases
}

test('at 60 ms on a pool of one, a renewal is sent between two pages of the scan', async (t) => {
  await fill(80_100)
  let [pages, renewal, pagesBeforeRenewal] = [0, undefined, undefined]
  function observe(text: string) {
    if (isScan(text) && ++pages === 1) renewal = lease.renew()
    if (pages > 0 && /UPDATE\s.*\sSET\s/.test(text)) pagesBeforeRenewal ??= pages
  }
  const leases = await intercepted(t, observe, { size: 1 })
  const lease = await leases.acquire('held', WAIT)
  await promote()
  await leases.run('low', WAIT, () => renewal).finally(() => lease.release())
  assert.equal(pages, 5)
  assert.ok(pagesBeforeRenewal < 5, `the renewal waited for ${pagesBeforeRenewal} pages`)
})

/** Makes a statement of the scan read one row instead of 20,000, so that a small table takes minutes. */
function shrinkPage(chunk: Buffer) {
  for (const prefix of ['COUNT(*) = ', 'ORDER BY id LIMIT '])
    chunk.write(`${prefix}00001`, chunk.indexOf(`${prefix}20000`))
}

for (const connections of [{ size: 1 }, { size: 2 }, { size: 2, isShared: true }, { size: 4 }]) {
  const where = `${connections.isShared ? "the application's" : 'its own'} pool of ${connections.size}`
  test(`at 60 ms, a job renews and records its end while other calls wait for the scan, on ${where}`, async (t) => {
    const [operator, others] = [client(), []]
    await fill(2_000)
    await addFloor('f')
    let [isSlow, pages, granted] = [true, 0, 0]
    t.after(() => {
      isSlow = false
    })
    const slowDown = (text, chunk) => isSlow && isScan(text) && ++pages && shrinkPage(chunk)
    const leases = await intercepted(t, slowDown, connections)
    const load = setInterval(() => {
      if (pages > 0) others.push(Promise.allSettled([leases.run(`other ${others.length}`, WAIT, fenceOf)]))
    }, 100)
    t.after(() => clearInterval(load))
    function fenceOf({ fence }) {
      granted++
      return fence
    }
    await leases.once(where, { slot: 'only', ...WAIT }, async (lease) => {
      await startIsRecorded(operator, where)
      await promote()
      others.push(Promise.allSettled([leases.run('first', WAIT, fenceOf)]))
      await until('the scan has begun', async () => pages > 0)
      await lease.renew()
    })
    await until('the end is recorded', async () => (await outcomeOf(operator, where)) === 'succeeded')
    clearInterval(load)
    assert.equal(granted, 0)
    isSlow = false
    for (const [{ value, reason }] of await Promise.all(others)) assert.equal(reason ?? skipsIn(value), 1n)
  })
}

test("a lock on the primary's row does not keep a job from recording its end", async (t) => {
  const [operator, { leases }] = [client(), client()]
  let rollBack = () => {}
  t.after(() => rollBack())
  await leases.once('locked', { slot: 'only', ...WAIT }, async () => {
    await startIsRecorded(operator, 'locked')
    await promote()
    rollBack = await mysqlDatabase(server).begin(`SELECT 1 FROM holdfast_leases WHERE id = x'${PRIMARY_ID}' FOR UPDATE`)
  })
  await until('the end is recorded', async () => (await outcomeOf(operator, 'locked')) === 'succeeded')
})

test("a promotion during the grant of a job's record starts no scan", async (t) => {
  const operator = client()
  await operator.grant('low')
  let [isDue, scans] = [false, 0]
  const leases = await intercepted(t, async (text) => {
    if (isScan(text)) scans++
    if (!isDue || !text.includes('fence = GREATEST(fence + 1')) return
    isDue = false
    await promote()
    // The changed version makes the store read the row again, which reveals the promotion.
    await pool.query("UPDATE holdfast_leases SET version = UNHEX(MD5(version)) WHERE name LIKE '%#holdfast-history'")
  })
  await leases.once(t.name, { slot: 'only', ...WAIT }, async () => {
    await startIsRecorded(operator, t.name)
    isDue = true
  })
  await leases.close()
  assert.deepEqual([await outcomeOf(operator, t.name), isDue, scans], ['succeeded', false, 0])
})

test("an application's lease skips even if it has the label of a job's records", async () => {
  const witness = client(FLOOR)
  await witness.grant('high')
  await promote()
  const fence = await witness.leases.run('high', { ...WAIT, label: '#holdfast-history' }, (lease) => lease.fence)
  assert.equal(skipsIn(fence), 1n)
})

test("a semaphore's permit skips even if it has the label of a job's records", async () => {
  const witness = client(FLOOR)
  const semaphore = witness.leases.semaphore('high', { limit: 2 })
  const first = await witness.leases.acquire('high', WAIT)
  await promote()
  const permit = await semaphore.acquire({ ...WAIT, label: '#holdfast-history' })
  await Promise.all([first.release(), permit.release()])
  assert.equal(skipsIn(permit.fence), 1n)
})

test('a handover to a local waiter skips', async () => {
  const witness = client(FLOOR)
  const lease = await witness.leases.acquire('high', WAIT)
  const next = witness.grant('high')
  await promote()
  // A handover leaves it to an ordinary grant to record the promotion.
  await client().grant('low')
  await lease.renew()
  await lease.release()
  assert.equal(skipsIn(await next), 1n)
})

test('a store warns of a floor that the skip did not know, and a store that starts later does not', async () => {
  const witness = client(FLOOR)
  const lease = await witness.leases.acquire('high', WAIT)
  // The replica has missed the only grant with the floor.
  await pool.query("DELETE FROM holdfast_leases WHERE name = 'high'")
  await lease.release()
  await promote()
  await client().grant('low')
  await witness.grant('other')
  assertWarned(witness, 'other')
  const later = client(FLOOR)
  await later.grant('other')
  assert.deepEqual(later.warnings, [])
})

test('a store warns if a client that does not skip has recorded the promotion', async () => {
  const witness = client(FLOOR)
  await witness.grant('high')
  await promote()
  await pool.query("UPDATE holdfast_leases SET fence = 1, fence_floor = @@global.server_id WHERE name = 'primary'")
  assert.equal(skipsIn(await witness.grant('high')), 1n)
  assertWarned(witness, 'high')
})

test('a store warns if the promotion falls between the read and the write of a grant', async () => {
  let isDue = false
  const searched = deferred()
  async function query(text, values) {
    if (isDue && text.includes('fence = GREATEST(fence + 1')) {
      isDue = false
      await promote()
    }
    return pool.query(text, values).finally(() => text.includes('ORDER BY expires_at') && searched.resolve())
  }
  const witness = client(FLOOR, { query })
  // If the store pruned this row during the next grant, that grant would start again and skip.
  await witness.leases.run('high', WAIT, () => searched.promise)
  isDue = true
  assert.equal(skipsIn(await witness.grant('high')), 0n)
  assertWarned(witness, 'high')
  assert.equal(skipsIn(await witness.grant('high')), 1n)
})

for (const isShared of [false, true])
  for (const fenceFloor of [undefined, FLOOR]) {
    const where = isShared ? "on the application's pool" : 'from a URL'
    const floor = fenceFloor ? 'with a floor' : 'without a floor'
    test(`at 60 ms, a busy store ${where} grants higher tokens ${floor}`, async (t) => {
      const { open, warnings } = tableClients(t, mysqlDatabase(server, SKIP_WAIT))
      const { leases, query } = await open({ roundTripMs: 60, isShared, fenceFloor, ttlMs: 30_000 })
      const fences = new Map<string, bigint>()
      const grants = { a: 0, b: 0, c: 0 }
      // The fourth holders of all three keys wait for the promotion, so that it interrupts no grant.
      const arrivals = new EventEmitter()
      const promoted = Promise.all([...'abc'].map((key) => once(arrivals, key))).then(promote)
      const loops = [...'aabbcc'].map(async (key) => {
        for (let round = 0; round < 5; round++)
          await leases.run(key, WAIT, async ({ fence }) => {
            assert.ok(fence > (fences.get(key) ?? 0n))
            fences.set(key, fence)
            if (fenceFloor) assert.equal(skipsIn(fence), grants[key] < 4 ? 0n : 1n)
            if (++grants[key] === 4) {
              arrivals.emit(key)
              await promoted
            }
            await query('SELECT 1')
          })
      })
      await Promise.all(loops)
      assert.deepEqual(grants, { a: 10, b: 10, c: 10 })
      assert.equal(warnings.filter(({ code }) => code === 'HOLDFAST_FENCE_WENT_BACK').length, 0)
    })
  }
