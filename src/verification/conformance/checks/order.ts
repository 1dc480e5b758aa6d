import assert from 'node:assert/strict'
import type { Claim, Store } from '../../../store.js'
import type { Check } from '../check.js'
import type { CheckContext } from '../context.js'

/**
 * A store may drop a waiter that misses its turn, as Redis does after a second, which would hide an entry that was
 * not removed. The next waiter must be served well before that. On a busy machine, one round in several is enough.
 */
const PROMPT_TURN = { ms: 300, rounds: 8 }

const isFifo = (store: Store) => store.traits.order === 'fifo'

export const orderChecks: readonly Check[] = [
  {
    name: 'order: a store without a line leaves no place in it',
    applies: (store) => !isFifo(store),
    async run(context) {
      const store = await context.open()
      const hold = await context.hold(store, context.key())
      const outcome = await store.acquire(context.claim(hold.key, { queue: true }), context.call)
      assert.ok(outcome.kind === 'held' && !outcome.queued, 'a store without a wait queue must not report queued')
      await context.release(store, hold)
      await context.assertFree(hold.key, 'after its release')
    },
  },
  {
    name: 'order: those in line are served in order, and nobody passes them',
    applies: isFifo,
    async run(context) {
      // A long TTL keeps the first waiter's reservation from expiring during the check.
      const { holder, first, second, store, release, getsTurn } = await setUpQueue(context, context.longTtlMs)
      await release(holder)
      assert.equal((await store.acquire(second, context.call)).kind, 'held', 'the second waiter overtook the first')
      assert.ok(!(await context.isFree(holder.key)), 'a new caller overtook the queued waiters')
      assert.ok(await getsTurn(first), 'the first waiter was refused')
      await release(first)
      assert.ok(await getsTurn(second), 'the second waiter was refused')
    },
  },
  {
    name: 'order: a release gives up the place in line',
    applies: isFifo,
    async run(context) {
      let isServed = false
      for (let round = 0; round < PROMPT_TURN.rounds && !isServed; round++) {
        const { holder, first, second, store, release, getsTurn } = await setUpQueue(context, context.longTtlMs)
        const countWaiters = async () => (await store.inspect(holder.key, context.call))?.waiters?.length ?? 0
        const listed = await countWaiters()
        await release(first)
        const isUnlisted = async () => listed < 2 || (await countWaiters()) < listed
        assert.ok(
          await context.eventually(isUnlisted, PROMPT_TURN.ms * 4),
          'a waiter that left the queue is still listed',
        )
        await release(holder)
        isServed = await getsTurn(second, PROMPT_TURN.ms)
      }
      assert.ok(isServed, 'a waiter that left the queue still blocks the key')
    },
  },
  {
    name: 'order: the place of a waiter that went away expires',
    invariant: 'I17',
    applies: isFifo,
    async run(context) {
      const { holder, release } = await setUpQueue(context)
      await release(holder)
      const freed = await context.eventually(() => context.isFree(holder.key), context.ttlMs * 4 + context.slackMs)
      assert.ok(freed, 'abandoned queue entries still block the key')
    },
  },
]

/** Sets up one holder and two queued waiters. */
async function setUpQueue(context: CheckContext, ttlMs = context.ttlMs) {
  const store = await context.open()
  const holder = context.claim(context.key())
  context.held(holder, await store.acquire(holder, context.call))
  const waiting = { ttlMs, queue: true }
  const [first, second] = [context.claim(holder.key, waiting), context.claim(holder.key, waiting)]
  for (const claim of [first, second]) {
    await context.before(context.environment.clock.now() + ttlMs, async () => {
      const outcome = await store.acquire(claim, context.call)
      assert.ok(outcome.kind === 'held' && outcome.queued, 'a claim with queue: true must be queued')
    })
  }
  const release = (claim: Claim) => store.release(claim, context.call)
  // A waiter's turn can reach it after the release has returned, for example on a connection that is still opening.
  const getsTurn = (claim: Claim, withinMs = context.ttlMs + context.slackMs) =>
    context.eventually(async () => (await store.acquire(claim, context.call)).kind === 'granted', withinMs)
  return { getsTurn, holder, first, second, store, release }
}
