import assert from 'node:assert/strict'
import { createLeases, type Leases } from '../../../leases.js'
import { sleep } from '../../../runtime/environment.js'
import type { Key, Store, WarningListener } from '../../../store.js'
import { observedStore } from '../../../stores/observed.js'
import { emitProcessWarning } from '../../../util/warnings.js'
import type { Check } from '../check.js'
import { type CheckContext, InconclusiveError } from '../context.js'

const CLIENTS = 4
/** A queued waiter otherwise polls only often enough to keep its entry, which takes seconds with a long TTL. */
const MAX_POLL_MS = 200

export const contentionChecks: readonly Check[] = [
  {
    name: 'contention: of many attempts at once exactly one is granted',
    async run(context) {
      const stores = await openSeveral(context)
      for (let round = 0; round < 10; round++) {
        const grants = await race(context, stores, context.key())
        const message = `exactly one concurrent attempt must be granted, but ${grants.length} were`
        assert.ok(grants.length > 0, message)
        assertAtMostOne(grants, message)
      }
    },
  },
  {
    name: 'contention: at the moment of expiry at most one attempt is granted (B150)',
    async run(context) {
      const stores = await openSeveral(context)
      const [first] = stores as [Store]
      for (let round = 0; round < 2; round++) {
        const hold = await context.holdBriefly(first, context.key())
        await context.wait(hold.grantedTtlMs - 5)
        const grants: Grant[] = []
        for (let attempt = 0; attempt < 10; attempt++) {
          grants.push(...(await race(context, stores, hold.key)))
          await context.wait(2)
        }
        assertAtMostOne(grants, `${grants.length} claims were granted after one lease expired`)
      }
    },
  },
  {
    name: 'contention: many waiters are all served, one at a time',
    async run(context) {
      await serve(context, await openSeveral(context), 24)
    },
  },
  {
    name: 'contention: many waiters are all served without any hint',
    applies: (store) => store.watch !== undefined,
    async run(context) {
      const stores = await openSeveral(context)
      await serve(context, stores.map(withoutWatch), 8)
    },
  },
]

async function openSeveral(context: CheckContext): Promise<Store[]> {
  return Promise.all(Array.from({ length: CLIENTS }, () => context.open()))
}

/** The period in which a claim certainly held the key. It is empty if the response came too late. */
interface Grant {
  readonly from: number
  readonly until: number
}

/** Sends four concurrent claims through each client, and returns those that were granted. */
async function race(context: CheckContext, stores: readonly Store[], key: Key): Promise<Grant[]> {
  const { clock } = context.environment
  const attempts = [...stores, ...stores, ...stores, ...stores].map(async (store) => {
    const sentAt = clock.now()
    const outcome = await store.acquire(context.claim(key), context.call)
    return outcome.kind === 'granted' ? [{ from: clock.now(), until: sentAt + outcome.ttlMs }] : []
  })
  return (await Promise.all(attempts)).flat()
}

/** Several grants are inconclusive unless two overlap, because a lease can expire during a stall. */
function assertAtMostOne(grants: readonly Grant[], message: string): void {
  if (grants.length <= 1) return
  const gaps = grants.flatMap((a, index) =>
    grants.slice(0, index).map((b) => Math.max(a.from, b.from) - Math.min(a.until, b.until)),
  )
  const lateByMs = Math.min(...gaps)
  assert.ok(lateByMs >= 0, message)
  throw new InconclusiveError(lateByMs, new Error(message))
}

/** Runs competing `leases.run()` calls over the clients, and asserts that all complete without overlap. */
async function serve(context: CheckContext, stores: readonly Store[], waiters: number): Promise<void> {
  const { environment } = context
  const { namespace, name } = context.key()
  const ttlMs = context.longTtlMs
  // The suite chose this TTL, so the user cannot have mistaken its unit.
  const onWarning: WarningListener = (warning) => {
    if (warning.code !== 'HOLDFAST_SHORT_TTL') emitProcessWarning(warning)
  }
  const leases = stores.map((store) => createLeases(store, { namespace, ttlMs, environment, onWarning }))
  let inside = 0
  let served = 0
  const work = async (): Promise<void> => {
    inside++
    assert.equal(inside, 1, 'two callers hold the key at once')
    await sleep(environment.clock, 1, { keepAlive: true })
    inside--
    served++
  }
  const all = Array.from({ length: waiters }, (_, i) =>
    (leases[i % leases.length] as Leases).run(name, { waitMs: Math.max(60_000, 12 * ttlMs) }, work),
  )
  const results = await context.during(Promise.allSettled(all))
  await context.during(Promise.all(leases.map((each) => each.close())))
  const failure = results.find((result) => result.status === 'rejected')
  if (failure) throw failure.reason
  assert.equal(served, waiters)
}

function withoutWatch(store: Store): Store {
  const plain = observedStore(store, () => {})
  delete plain.watch
  return {
    ...plain,
    async acquire(claim, call) {
      const outcome = await plain.acquire(claim, call)
      if (outcome.kind !== 'held' || !outcome.queued) return outcome
      return { ...outcome, retryAfterMs: Math.min(outcome.retryAfterMs ?? MAX_POLL_MS, MAX_POLL_MS) }
    },
  }
}
