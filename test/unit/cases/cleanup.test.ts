/** A discarded owner token is released if the store may have a record of it (invariants I8 and I11). */
import assert from 'node:assert/strict'
import { describe, test } from 'node:test'
import { virtualEnvironment } from '../../../lab/simulation/index.js'
import { type AcquireOutcome, createLeases, type Store, StoreError, sleep } from '../../../src/index.js'
import { memoryStore } from '../../../src/stores/memory.js'

const key = { namespace: 'default', name: 'k' }
const inspect = (store: Store) => store.inspect(key, { signal: new AbortController().signal })

/** A memory store, with some of its members replaced. */
function variant(change: (inner: Store) => Partial<Store>) {
  const environment = virtualEnvironment(1)
  const inner = memoryStore({ environment })
  const { name, traits } = inner
  const bound = {
    acquire: inner.acquire.bind(inner),
    renew: inner.renew.bind(inner),
    release: inner.release.bind(inner),
    inspect: inner.inspect.bind(inner),
    probe: inner.probe.bind(inner),
    close: inner.close.bind(inner),
  }
  return { store: { name, traits, ...bound, ...change(inner) }, inner, environment }
}

describe('the first request is granted but its response is lost, and the retry returns not-ready', () => {
  const notReady: AcquireOutcome = { kind: 'not-ready', why: 'starting', retryAfterMs: 20 }
  for (const [ending, next] of [
    ['the wait ends', () => notReady],
    ['it is cancelled', () => notReady],
    [
      'the next request fails',
      () => {
        throw new StoreError('refused', 'none')
      },
    ],
  ] as [string, () => AcquireOutcome][]) {
    test(`${ending}: nothing is left in the store`, async () => {
      let requests = 0
      const { store, inner, environment } = variant((memory) => ({
        acquire: async (claim, call) => {
          requests++
          if (requests === 1) {
            await memory.acquire(claim, call)
            throw new StoreError('reply lost', 'unknown')
          }
          return requests === 2 ? notReady : next()
        },
      }))
      const leases = createLeases(store, { environment, ttlMs: 10_000 })
      const cancel = new AbortController()
      const cancelled = ending === 'it is cancelled'
      if (cancelled) environment.clock.timer(60, () => cancel.abort(new Error('cancelled')))
      await assert.rejects(
        environment.runUntil(leases.acquire('k', { waitMs: cancelled ? 5000 : 60, signal: cancel.signal })),
      )
      await environment.advance(50)
      assert.equal(await inspect(inner), null)
      await leases.close()
    })
  }
})

test('a late grant that arrives in the same tick as the deciding response is released', async () => {
  const responders: ((outcome: AcquireOutcome) => void)[] = []
  const claims: Parameters<Store['acquire']>[] = []
  const { store, inner, environment } = variant(() => ({
    acquire: (...request) =>
      new Promise((resolve) => {
        claims.push(request)
        responders.push(resolve)
      }),
  }))
  const leases = createLeases(store, { environment, ttlMs: 10_000, callTimeoutMs: 50 })
  const waiting = assert.rejects(leases.acquire('k', { waitMs: 60 }))
  while (claims.length < 2) await environment.advance(5)
  const [first] = claims
  assert.ok(first)
  const late = await inner.acquire(...first)
  responders[1]?.({ kind: 'held', queued: false })
  responders[0]?.(late)
  while (claims.length < 3 && (await inspect(inner)) !== null) await environment.advance(5)
  responders[2]?.({ kind: 'held', queued: false })
  await environment.runUntil(waiting)
  await environment.advance(50)
  assert.equal(await inspect(inner), null)
  await leases.close()
})

test('an invalid release response neither replaces the error of the work nor fails close()', async () => {
  const { store, environment } = variant(() => ({ release: async () => undefined as never }))
  const leases = createLeases(store, { environment, ttlMs: 600 })
  const workError = new Error('own')
  await assert.rejects(
    environment.runUntil(
      leases.run('k', () => {
        throw workError
      }),
    ),
    workError,
  )
  await leases.close()
})

test('a watch that fails to close neither replaces the error of the work nor prevents the release', async () => {
  const { store, inner, environment } = variant(() => ({
    watch: async () => ({
      close() {
        throw new Error('close failed')
      },
    }),
  }))
  const leases = createLeases(store, { environment, ttlMs: 10_000 })
  const workError = new Error('own')
  await assert.rejects(
    environment.runUntil(
      leases.run('k', async () => {
        await sleep(environment.clock, 5)
        throw workError
      }),
    ),
    workError,
  )
  assert.equal(await inspect(inner), null)
  await leases.close()
})
