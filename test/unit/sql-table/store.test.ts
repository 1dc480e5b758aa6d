/** The shared layer of the table stores in virtual time, on a dialect backed by the memory store. */
import assert from 'node:assert/strict'
import test from 'node:test'
import { virtualEnvironment } from '../../../lab/simulation/index.js'
import { createLeases, StoreError } from '../../../src/index.js'
import { sleep } from '../../../src/runtime/environment.js'
import { memoryStore } from '../../../src/stores/memory.js'
import type { TableClaim, TableDialect, TableGrant } from '../../../src/stores/sql-table/dialect.js'
import { resolveTableOptions } from '../../../src/stores/sql-table/options.js'
import { TableStore } from '../../../src/stores/sql-table/store.js'
import { Reservations } from './reservations.js'

const unexpected = () => assert.fail('unexpected statement')

function setUp(notDurable: string | null = null) {
  const environment = virtualEnvironment(1)
  const { clock } = environment
  const table = memoryStore({ environment })
  const call = { signal: new AbortController().signal }
  const sent = { acquire: 0, renew: 0, release: 0, read: 0, prune: 0 }
  const server = {
    startedAt: -1e6,
    canPrune: true,
    canHandOver: true,
    canReserve: false,
    isFull: false,
    latencyMs: 2,
    inFlight: 0,
    mostInFlight: 0,
  }
  const delays = { checkMs: 0 }
  const claimed: string[] = []
  const warnings: string[] = []
  const send = async <T>(kind: keyof typeof sent, statement: () => Promise<T>) => {
    sent[kind]++
    if (server.isFull && kind === 'acquire') throw new StoreError('raise max_connections', 'none')
    server.mostInFlight = Math.max(server.mostInFlight, ++server.inFlight)
    await sleep(clock, server.latencyMs / 2)
    const result = await statement().finally(() => sleep(clock, server.latencyMs / 2).then(() => server.inFlight--))
    return result
  }
  const reservations = new Reservations(clock)
  const grant = (claim: TableClaim) =>
    reservations.refusalOf(claim) ?? (table.acquire(claim, call) as Promise<TableGrant>)
  const facts = { id: 'db', incarnation: '1', version: '1', serverTimeMs: 0, notDurable, refusal: null, findings: [] }
  const dialect: TableDialect = {
    async inspectServer() {
      if (delays.checkMs) await sleep(clock, delays.checkMs)
      return { ...facts, uptimeMs: clock.now() - server.startedAt }
    },
    acquire(batch) {
      claimed.push(...batch.map(({ key }) => key.name))
      return send('acquire', () => Promise.all(batch.map(grant)))
    },
    handOver: async (ref, claim) =>
      !server.canHandOver
        ? null
        : send('acquire', async () => {
            if ((await table.release(ref, call)).kind !== 'released') return null
            sent.release++
            return grant(claim)
          }),
    renew: (batch) => send('renew', () => Promise.all(batch.map((held) => table.renew(held, call)))),
    release: (batch) =>
      send('release', () =>
        Promise.all(batch.map(async (ref) => (await table.release(ref, call)).kind === 'released')),
      ),
    read: (keys) =>
      send('read', () => Promise.all(keys.map((key) => reservations.read(key) ?? table.inspect(key, call)))),
    prune: () => send('prune', async () => (server.canPrune ? 0 : assert.fail('permission denied'))),
    list: unexpected,
    revoke: unexpected,
    keep: unexpected,
    reserve: async (batch, storeId) => {
      if (server.canReserve) reservations.write(batch, storeId)
    },
    findLocked: unexpected,
    check: unexpected,
    transfer: unexpected,
    records: { read: unexpected, write: unexpected, prune: unexpected },
  }
  const backend = {
    name: 'table',
    location: 'db',
    client: { location: 'db', query: unexpected, pool: undefined, isPoolExhausted: () => false },
    transactionView: '',
    dialect: () => dialect,
    isServerLimit: () => true,
    isConnectionLimit: () => false,
    isLockWait: () => false,
  }
  const open = () =>
    createLeases(new TableStore(backend, resolveTableOptions('test', { environment })), {
      environment,
      ttlMs: 10_000,
      onWarning: ({ code }) => void warnings.push(code),
    })
  return { environment, clock, sent, claimed, server, delays, warnings, open }
}

const times = <T>(length: number, create: (i: number) => T) => Array.from({ length }, (_, i) => create(i))
const WAIT = { waitMs: 600_000 }

for (const [clients, holdMs, durationMs] of [
  [16, 1, 4_000],
  [1, 50, 6_000],
  [2, 2_000, 120_000],
] as const) {
  test(`4 processes with ${clients} clients that hold for ${holdMs} ms: none starves or stampedes`, async () => {
    const { environment, clock, sent, open } = setUp()
    const loops = times(4, open).flatMap((leases) =>
      times(clients, async () => {
        let grants = 0
        for (; clock.now() < durationMs; grants++) await leases.run('k', WAIT, () => sleep(clock, holdMs))
        return grants
      }),
    )
    const grants = await environment.runUntil(Promise.all(loops), 600_000)
    assert.ok(Math.min(...grants) >= sent.release / grants.length / 3, `grants: ${grants}`)
    assert.ok(sent.acquire < 3 * sent.release, JSON.stringify(sent))
  })
}

test('waiters share polls, the oldest is woken first, and no timer is left', async () => {
  const { environment, clock, sent, open } = setUp()
  const [holder, waiting] = [open(), open()]
  const lease = await environment.runUntil(holder.acquire('k'))
  const order: number[] = []
  const all = Promise.all(times(200, (i) => waiting.run('k', WAIT, () => order.push(i))))
  await environment.advance(5_000)
  assert.ok(sent.acquire + sent.read < 100, JSON.stringify(sent))
  await environment.runUntil(Promise.all([lease.release(), all]))
  assert.equal(order[0], 0)
  assert.ok(sent.acquire < 1.5 * order.length, JSON.stringify(sent))
  await environment.advance(1_000)
  assert.equal(clock.pendingTimers, 0)
})

test('600 leases need few statements, and repeated pruning failures cause a warning', async () => {
  const { environment, sent, server, warnings, open } = setUp()
  server.canPrune = false
  const leases = open()
  const held = await environment.runUntil(Promise.all(times(600, (i) => leases.acquire(`k${i}`))))
  await environment.advance(11_000)
  assert.ok(held.every((lease) => lease.held))
  assert.ok(sent.renew < 300 && sent.acquire < 20, JSON.stringify(sent))
  assert.deepEqual(warnings, ['HOLDFAST_PRUNE_FAILED'])
})

for (const latencyMs of [60, 600, 3_000]) {
  test(`at ${latencyMs} ms per batch, a steady load uses four connections and costs no lease`, async () => {
    const { environment, clock, server, open } = setUp()
    const leases = open()
    const held = await environment.runUntil(leases.acquire('held'))
    server.latencyMs = latencyMs
    const calls = times(1_000, (i) => sleep(clock, i * 20).then(() => leases.tryRun(`k${i}`, () => {})))
    const results = await environment.runUntil(Promise.allSettled(calls), 60_000)
    held.assertHeld()
    assert.ok(server.mostInFlight <= 4, `${server.mostInFlight} in flight`)
    assert.equal(
      results.every(({ status }) => status === 'fulfilled'),
      latencyMs < 3_000,
    )
  })
}

test('a request that timed out in the queue is never sent', async () => {
  const { environment, claimed, server, open } = setUp()
  const leases = open()
  await environment.runUntil(leases.run('warm-up', () => {}))
  server.latencyMs = 8_000
  for (const key of ['first', 'second']) {
    void leases.tryRun(key, () => {}).catch(() => {})
    await environment.advance(10)
  }
  await environment.runUntil(
    assert.rejects(
      leases.tryRun('queued', () => {}),
      { code: 'ERR_LEASE_UNAVAILABLE' },
    ),
  )
  await environment.advance(60_000)
  assert.deepEqual(claimed, ['warm-up', 'first', 'second'])
})

test('after an outage, a release does not wait behind those of the calls that timed out', async () => {
  const { environment, server, open } = setUp()
  const [leases, rival] = [open(), open()]
  await environment.runUntil(leases.run('k', () => {}))
  server.latencyMs = 8_000
  for (let calls = 0; calls < 1_000; calls++) {
    void leases.tryRun('k', () => {}).catch(() => {})
    await environment.advance(100)
  }
  server.latencyMs = 60
  await environment.runUntil(leases.run('k', WAIT, () => {}))
  assert.ok(await environment.runUntil(rival.tryAcquire('k')))
})

test('a restart that the pool hides starts the grace period if commits are not durable', async () => {
  const { environment, clock, server, warnings, open } = setUp('fsync is off')
  const leases = open()
  await environment.runUntil(leases.run('k', () => {}))
  server.startedAt = clock.now()
  await environment.runUntil(leases.acquire('k', WAIT), 60_000)
  assert.ok(clock.now() > server.startedAt + 30_000)
  assert.ok(warnings.includes('HOLDFAST_NOT_DURABLE'))
})

test('a wait outlasts a connection limit, with a warning if it persists', async () => {
  const { environment, server, warnings, open } = setUp()
  const leases = open()
  const held = await environment.runUntil(leases.acquire('held'))
  server.isFull = true
  const waiting = leases.acquire('k')
  await environment.advance(3_000)
  assert.equal(warnings.length, 0)
  await environment.advance(20_000)
  assert.deepEqual(warnings, ['HOLDFAST_SERVER_LIMIT', 'HOLDFAST_STORE_FAILING'])
  server.isFull = false
  await environment.runUntil(waiting)
  held.assertHeld()
})

test("a release does not wait for its successor's server check", async () => {
  const { environment, delays, open } = setUp()
  const leases = open()
  const lease = await environment.runUntil(leases.acquire('k'))
  const successor = leases.run('k', WAIT, () => {})
  await environment.advance(100)
  delays.checkMs = 60_000
  // A failed call discards the latest check.
  await assert.rejects(environment.runUntil(leases.revoke('other')))
  const released = lease.release()
  await environment.advance(10)
  delays.checkMs = 0
  assert.equal(await environment.runUntil(open().inspect('k')), null)
  await environment.runUntil(Promise.all([released, successor]))
})

test('a queue of brief leases keeps its place among longer ones', async () => {
  const { environment, clock, server, open } = setUp()
  Object.assign(server, { canReserve: true, latencyMs: 20 })
  const [slow, brief] = [open(), open()]
  let [turns, isDone] = [0, false]
  const loops = times(10, async () => {
    for (; !isDone; turns++) await slow.run('k', WAIT, () => sleep(clock, 100))
  })
  await environment.advance(2_000)
  await environment.runUntil(Promise.all(times(60, () => brief.run('k', WAIT, () => {}))), 600_000)
  isDone = true
  assert.ok(turns < 90, `${turns} longer leases went first`)
  await environment.runUntil(Promise.all(loops))
})

/** Lets each of several stores hold one key for 10 ms and pause for 10 ms, for eight seconds. */
async function takeTurns(stores: number, latencyMs: number) {
  const { environment, clock, sent, server, open } = setUp()
  Object.assign(server, { canReserve: true, latencyMs })
  let longestMs = 0
  const loops = times(stores, open).map(async (leases) => {
    while (clock.now() < 8_000) {
      const since = clock.now()
      await leases.run('k', WAIT, () => sleep(clock, 10))
      longestMs = Math.max(longestMs, clock.now() - since)
      await sleep(clock, 10)
    }
  })
  await environment.runUntil(Promise.all(loops), 600_000)
  return { grants: sent.release, attempts: sent.acquire / sent.release, polls: sent.read / sent.release, longestMs }
}

test('three stores keep a key busy, and ten poll little more often than every 20 ms', async () => {
  const [few, many] = [await takeTurns(3, 1), await takeTurns(10, 1)]
  const figures = JSON.stringify({ few, many })
  // Without a gap between the turns, there would be 727 grants. Polls every 20 ms give about 430.
  assert.ok(few.grants > 540 && few.attempts + few.polls < 5.5, figures)
  assert.ok(many.attempts + many.polls < 12.5, figures)
})

for (const latencyMs of [4, 60])
  test(`at ${latencyMs} ms, 30 stores take turns without trying a key that is reserved for another`, async () => {
    const [few, many] = [await takeTurns(3, latencyMs), await takeTurns(30, latencyMs)]
    const figures = JSON.stringify({ few, many })
    assert.ok(many.attempts < 10 && many.polls < 40, figures)
    assert.ok(many.grants > 0.8 * few.grants, figures)
    assert.ok(many.longestMs < (2.5 * 30 * 8_000) / many.grants, figures)
  })

test('a streak ends with a pause even if each handover takes two writes', async () => {
  for (const latencyMs of [2, 8, 11]) {
    const { environment, clock, server, open } = setUp()
    Object.assign(server, { canHandOver: false, latencyMs })
    const leases = open()
    const grantedAt = await environment.runUntil(Promise.all(times(50, () => leases.run('k', WAIT, () => clock.now()))))
    const pausedAt = grantedAt.find((at, i) => at > 100 && (grantedAt[i + 1] ?? 0) - at >= 30)
    assert.ok(pausedAt && pausedAt < 200, `at ${latencyMs} ms, the first pause was at ${pausedAt}`)
  }
})

test('a slow server check does not extend a wait beyond waitMs and one call timeout', async () => {
  for (const waitMs of [0, 100, 5_000]) {
    const { environment, clock, server, delays, open } = setUp()
    const leases = open()
    await environment.runUntil(leases.run('first', () => {}))
    await environment.advance(200_000)
    delays.checkMs = 900
    server.latencyMs = 60_000
    const startedAt = clock.now()
    await environment.runUntil(assert.rejects(leases.acquire('k', { waitMs }), { code: 'ERR_LEASE_UNAVAILABLE' }))
    const waitedMs = clock.now() - startedAt
    assert.ok(waitedMs <= waitMs + 1_667, `waited ${waitedMs} ms with a waitMs of ${waitMs}`)
  }
})
