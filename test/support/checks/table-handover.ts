/** A release and its successor's attempt, which the table stores combine in one write. */
import assert from 'node:assert/strict'
import { describe, type TestContext, test } from 'node:test'
import type { Claim } from '../../../src/store.js'
import { reservationKey } from '../../../src/stores/sql-table/dialect.js'
import { tcpProxy } from '../../../src/verification/faults/index.js'
import { until } from '../waiting/until.js'
import { type TableDatabase, tableClients } from './table-liveness.js'

const call = { signal: new AbortController().signal, timeoutMs: 20_000 }
const DEFAULTS = {
  ttlMs: 30_000,
  lockDelayMs: 0,
  minHoldMs: 0,
  fenceFloor: 0n,
  queue: false,
  life: 'outlives-process',
} as const

/** The owner `old` holds the key. It did not wait for it, so no streak makes the store pause. */
async function setUp(t: TestContext, database: TableDatabase, first: Partial<Claim> = {}) {
  const { open, namespace } = tableClients(t, database)
  await open()
  const proxy = await tcpProxy({ port: database.port })
  const [{ store }, { store: other }] = [database.share(t, proxy.port), database.share(t, database.port)]
  t.after(() => proxy.close())
  const key = { namespace, name: 'k' }
  const old: Claim = { ...DEFAULTS, key, owner: 'old', label: 'old', ...first }
  const next: Claim = { ...DEFAULTS, key, owner: 'next', label: 'next', queue: true }
  assert.equal((await store.acquire(old, call)).kind, 'granted')
  const handOver = (claim = next, releaseCall = call, acquireCall = call) => {
    const calls = [store.release(old, { ...releaseCall, hasSuccessor: true }), store.acquire(claim, acquireCall)]
    return Promise.all(
      calls.map((each) =>
        each.then(
          ({ kind }) => kind,
          () => 'failed',
        ),
      ),
    )
  }
  return { store, other, proxy, key, old, next, handOver, holding: () => other.inspect(key, call) }
}

function outcomeTests(database: TableDatabase): void {
  test('the successor of a revoked lease gets its own floor and lock delay', async (t) => {
    const { other, key, next, handOver, holding } = await setUp(t, database)
    await other.revoke?.(key, { force: false }, call)
    const fenceFloor = ((await holding())?.fence ?? 0n) + 10n ** 9n
    assert.deepEqual(await handOver({ ...next, fenceFloor, lockDelayMs: 60_000 }), ['released', 'granted'])
    const { state, label, fence = 0n, remainingMs = 0 } = (await holding()) ?? {}
    assert.deepEqual([state, label, fence >= fenceFloor, remainingMs > 60_000], ['held', 'next', true, true])
  })

  test('a release that keeps the key does not pass it on', async (t) => {
    const { next, handOver, holding } = await setUp(t, database)
    assert.deepEqual(await handOver(next, { ...call, keepMs: 60_000 }), ['released', 'held'])
    assert.equal((await holding())?.state, 'kept')
  })

  test('an expired lease is reported as absent', async (t) => {
    const { handOver, holding } = await setUp(t, database, { ttlMs: 1_000 })
    await until('the lease has expired', async () => !(await holding()))
    assert.deepEqual(await handOver(), ['absent', 'granted'])
  })

  test('a key that another store has reserved is only freed', async (t) => {
    const { store, other, key, old, handOver, holding } = await setUp(t, database)
    await other.release(old, call)
    const watch = await other.watch?.({ key, owner: 'idle' }, () => {}, call)
    t.after(() => watch?.close())
    await until('the key is reserved', async () => (await other.inspect(reservationKey(key), call)) !== null)
    assert.equal((await store.acquire(old, call)).kind, 'granted')
    assert.deepEqual(await handOver(), ['released', 'held'])
    assert.equal(await holding(), null)
  })
}

function failureTests(database: TableDatabase): void {
  test('a call that is already cancelled has no effect, and the other call proceeds', async (t) => {
    const { next, handOver, holding } = await setUp(t, database)
    const cancelled = { ...call, signal: AbortSignal.abort() }
    assert.deepEqual(await handOver(next, cancelled), ['failed', 'held'])
    assert.deepEqual(await handOver(next, call, cancelled), ['released', 'failed'])
    assert.equal(await holding(), null)
  })

  test('a successor that withdraws while the write is in flight leaves the key free', async (t) => {
    const { store, proxy, next, handOver, holding } = await setUp(t, database)
    const controller = new AbortController()
    proxy.delay({ replies: 400 })
    const outcomes = handOver(next, call, { ...call, signal: controller.signal })
    await until('the key has changed hands', async () => (await holding())?.label === 'next')
    controller.abort()
    await Promise.all([outcomes, store.release(next, call)])
    assert.equal(await holding(), null)
  })

  test('after a lost reply, repeating both calls keeps the grant', async (t) => {
    const { store, proxy, old, next, handOver, holding } = await setUp(t, database)
    proxy.delay({ replies: 400 })
    const outcomes = handOver()
    await until('the key has changed hands', async () => (await holding())?.label === 'next')
    proxy.cut()
    proxy.heal()
    await outcomes
    const fence = (await holding())?.fence
    await until('the store has reconnected', () => store.release(old, call).then(Boolean, () => false))
    assert.deepEqual(await store.acquire(next, call), { kind: 'granted', fence, ttlMs: next.ttlMs })
  })
}

export function handoverTests(database: TableDatabase): void {
  describe('handover', { concurrency: true }, () => {
    outcomeTests(database)
    failureTests(database)

    test('at 60 ms, two clients take turns on more keys than can be handed over at once', async (t) => {
      const { open } = tableClients(t, database)
      const clients = await Promise.all([false, true].map((isShared) => open({ roundTripMs: 60, isShared })))
      const fences = new Map<string, bigint>()
      const runs = clients.flatMap(({ leases }) =>
        [...'abcd'.repeat(5)].map((key) =>
          leases.run(key, { waitMs: 60_000 }, ({ fence }) => {
            assert.ok(fence && fence > (fences.get(key) ?? 0n))
            fences.set(key, fence)
          }),
        ),
      )
      await Promise.all(runs)
    })
  })
}
