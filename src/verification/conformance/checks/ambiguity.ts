import assert from 'node:assert/strict'
import { StoreError } from '../../../errors.js'
import type { AcquireOutcome, CallOptions, Store } from '../../../store.js'
import type { Check } from '../check.js'
import { type CheckContext, expectStoreError, InconclusiveError } from '../context.js'
import type { LossyLink } from '../harness.js'

/** How long to wait for a dropped reply before aborting the call, as the core would. */
const CALL_TIMEOUT_MS = 100
/** The timeout of calls made after the connection has recovered. Each retry gets this much longer. */
const RETRY_TIMEOUT_MS = 500
/** The share of the TTL within which a store must recover. Any later, the lease's expiry could explain a free key. */
const RECOVERY_SHARE = 2 / 3

export const ambiguityChecks: readonly Check[] = [
  lossyCheck(
    'ambiguity: an acquire without an answer can be asked again by the same owner',
    async (context, link, retry) => {
      const claim = context.claim(context.key())
      const effect = await callAndDropReply(context, link, (call) => link.store.acquire(claim, call))
      if (effect === 'released') {
        // The store's own release may have been lost too, so the core sends another.
        await retry((call) => link.store.release(claim, call))
        return context.assertFree(claim.key, 'after the store had released the claim itself')
      }
      const hold = context.held(claim, await retry((call) => link.store.acquire(claim, call)))
      await context.assertTaken(claim.key, 'after the retry')
      assert.equal((await context.renew(link.store, hold)).kind, 'renewed')
    },
  ),
  {
    invariant: 'I22',
    ...lossyCheck(
      'ambiguity: an acquire that fails after its retry was sent leaves the grant alone',
      async (context, link, retry) => {
        const claim = context.claim(context.key())
        const cancel = new AbortController()
        let wasReleased = false
        const send = (call: CallOptions) =>
          link.store.acquire(claim, call).catch((error: unknown) => {
            if (!(error instanceof StoreError && error.effect === 'released')) throw error
            wasReleased = true
            return null
          })
        link.lose()
        const first = Promise.allSettled([send({ signal: cancel.signal })])
        await context.wait(CALL_TIMEOUT_MS)
        link.heal()
        const outcome = await retry(async (call) => {
          // The core sends no further request once it knows of a release.
          const pending = wasReleased ? null : send(call)
          cancel.abort()
          return pending
        }).catch((error) => (wasReleased ? null : Promise.reject(error)))
        await context.during(first)
        // A store that has released the token is right to refuse it.
        if (wasReleased && outcome?.kind !== 'granted') return
        await context.assertKept(
          link.store,
          context.held(claim, outcome as AcquireOutcome),
          'after the first request failed',
        )
      },
    ),
  },
  lossyCheck('ambiguity: an acquire without an answer can be given back (B060, B173)', async (context, link, retry) => {
    const claim = context.claim(context.key())
    await callAndDropReply(context, link, (call) => link.store.acquire(claim, call))
    await retry((call) => link.store.release(claim, call))
    await context.assertFree(claim.key, 'after releasing a claim with an unknown outcome')
  }),
  lossyCheck('ambiguity: a renewal without an answer is no loss (B198)', async (context, link, retry) => {
    const hold = await context.hold(link.store, context.key())
    await callAndDropReply(context, link, (call) => link.store.renew(hold, call))
    const outcome = await retry((call) => link.store.renew(hold, call))
    assert.equal(outcome.kind, 'renewed', 'a renewal must succeed after one with an unknown outcome')
  }),
  lossyCheck('ambiguity: a release without an answer can be asked again (B172)', async (context, link, retry) => {
    const hold = await context.hold(link.store, context.key())
    await callAndDropReply(context, link, (call) => link.store.release(hold, call))
    await retry((call) => link.store.release(hold, call))
    await context.assertFree(hold.key, 'after the second release')
  }),
]

type Retry = <T>(send: (call: CallOptions) => Promise<T>) => Promise<T>

/** Creates a check whose retries must end well before a lease that it acquires could expire. */
function lossyCheck(name: string, run: (context: CheckContext, link: LossyLink, retry: Retry) => Promise<void>): Check {
  return {
    name,
    async run(context) {
      const link = await open(context)
      const deadline = context.environment.clock.now() + context.longTtlMs * RECOVERY_SHARE
      await run(context, link, (send) => context.during(callWithRetry(context, deadline, send)))
    },
  }
}

async function open(context: CheckContext): Promise<LossyLink> {
  if (context.harness.lostReply) {
    const link = await context.harness.lostReply()
    context.closeLater(link.store)
    return link
  }
  return droppingLink(await context.open())
}

/** Makes a call whose reply is dropped, restores the connection, and returns the effect that the store reports. */
async function callAndDropReply(context: CheckContext, link: LossyLink, send: (call: CallOptions) => Promise<unknown>) {
  const timeout = new AbortController()
  link.lose()
  const pending = expectStoreError(send({ signal: timeout.signal }), 'a call whose reply is lost')
  // Prevents an unhandled rejection during the wait. The promise is awaited below.
  pending.catch(() => {})
  await context.wait(CALL_TIMEOUT_MS)
  timeout.abort()
  const { effect } = await context.during(pending)
  link.heal()
  assert.notEqual(effect, 'none', 'the request was executed, so its effect must not be "none"')
  return effect
}

/**
 * Calls the store and retries on timeout, as the core does. A request sent just after a dropped reply may use the same
 * broken connection, and stores need not have timeouts of their own.
 */
async function callWithRetry<T>(
  context: CheckContext,
  deadline: number,
  send: (call: CallOptions) => Promise<T>,
): Promise<T> {
  const { clock } = context.environment
  for (let timeoutMs = RETRY_TIMEOUT_MS; clock.now() < deadline; timeoutMs += RETRY_TIMEOUT_MS) {
    const timeout = new AbortController()
    const timer = clock.timer(timeoutMs, () => timeout.abort(), { keepAlive: true })
    try {
      const result = await send({ signal: timeout.signal })
      if (clock.now() < deadline) return result
    } catch (error) {
      if (!timeout.signal.aborted) throw error
    } finally {
      timer.cancel()
    }
  }
  const cause = new Error('after a lost reply, the store did not respond until its lease was about to expire')
  throw new InconclusiveError(clock.now() - deadline, cause)
}

/**
 * Wraps a store so that calls are executed but their results can be dropped. Used if the harness has no `lostReply`.
 */
function droppingLink(store: Store): LossyLink {
  let loses = false
  const through = async <T>(call: Promise<T>): Promise<T> => {
    const result = await call
    if (loses) throw new StoreError('the reply was lost', 'unknown')
    return result
  }
  // A call that was cancelled while the store was still connecting would rightly report that it had no effect.
  const uncancelled = <T extends CallOptions>(call: T): T =>
    loses ? { ...call, signal: new AbortController().signal } : call
  const lossy: Store = {
    name: store.name,
    traits: store.traits,
    acquire: (claim, call) => through(store.acquire(claim, uncancelled(call))),
    renew: (held, call) => through(store.renew(held, uncancelled(call))),
    release: (ref, call) => through(store.release(ref, uncancelled(call))),
    inspect: (key, call) => through(store.inspect(key, call)),
    probe: (call) => through(store.probe(call)),
    close: () => store.close(),
  }
  const setLoses = (value: boolean) => () => {
    loses = value
  }
  return { store: lossy, lose: setLoses(true), heal: setLoses(false) }
}
