/** Runs an attempt through every order of its events. `attempt.test.ts` states the rules one by one. */
import assert from 'node:assert/strict'
import test from 'node:test'
import { virtualEnvironment } from '../../../lab/simulation/index.js'
import { Attempt, type AttemptResult, Owner } from '../../../src/core/attempt.js'
import { Dispatcher } from '../../../src/core/dispatcher.js'
import { type AcquireOutcome, type Store, StoreError, StoreUnsafeError } from '../../../src/index.js'
import { plainClaim } from '../../support/core/claims.js'

const KEY = { namespace: 'default', name: 'k' }
const CALL_MS = 50
const GRANTED: AcquireOutcome = { kind: 'granted', fence: 7n, ttlMs: 1000 }

const RESPONSES = {
  granted: GRANTED,
  held: { kind: 'held', queued: false },
  queued: { kind: 'held', queued: true },
  'not-ready': { kind: 'not-ready', why: 'restarted', retryAfterMs: 5 },
  none: new StoreError('refused', 'none'),
  unknown: new StoreError('reset', 'unknown'),
  released: new StoreError('no majority', 'released'),
  unsafe: new StoreUnsafeError('eviction'),
  foreign: new TypeError('a bug in the store'),
} as const
type Name = keyof typeof RESPONSES
/** The response to one request and its delay in milliseconds. */
type Reply = readonly [Name, number] | 'never'

interface Run {
  readonly result: AttemptResult
  readonly sends: readonly number[]
  readonly settledAt: number
  readonly lateGrants: number
}

async function runAttempt(replies: readonly Reply[], cancelAt: number): Promise<Run> {
  const env = virtualEnvironment(1)
  const sends: number[] = []
  const acquire = () => {
    sends.push(env.clock.now())
    const reply = replies[sends.length - 1] ?? 'never'
    return new Promise<AcquireOutcome>((resolve, reject) => {
      if (reply === 'never') return
      const response = RESPONSES[reply[0]]
      env.clock.timer(reply[1], () => (response instanceof Error ? reject(response) : resolve(response)))
    })
  }
  const owner = new Owner(KEY, env.random.id())
  const claim = plainClaim(owner.owner, { key: KEY, life: { pids: [1] } })
  const dispatcher = new Dispatcher({ acquire } as Partial<Store> as Store, env.clock)
  let lateGrants = 0
  const result = await env.runUntil(
    new Promise<AttemptResult>((resolve) => {
      const cancel = () => {
        attempt.cancel()
        resolve({ kind: 'unavailable', error: 'cancelled', needsRelease: owner.needsRelease })
      }
      if (!Number.isNaN(cancelAt)) env.clock.timer(cancelAt, cancel)
      const listener = {
        remainingWaitMs() {},
        onAttemptSent: () => 10_000,
        onAttemptEnded: resolve,
        onLateGrant: () => lateGrants++,
        onLateRelease() {},
      }
      const attempt = new Attempt(dispatcher, claim, owner, listener)
      attempt.submit(dispatcher.acquisitions, CALL_MS, 0)
    }),
  )
  const settledAt = env.clock.now()
  // The wait loop does the same with a token that needs releasing.
  if (result.kind === 'unavailable' && result.needsRelease) owner.retired = true
  await env.advance(1000)
  return { result, sends, settledAt, lateGrants }
}

test('I1 I4: holds for every interleaving of two responses, two timeouts and a cancellation', async () => {
  const times = [5, 49, 60, 120]
  const replies: Reply[] = [
    'never',
    ...(Object.keys(RESPONSES) as Name[]).flatMap((name) => times.map((ms): Reply => [name, ms])),
  ]
  let runs = 0
  for (const first of replies) {
    for (const second of replies) {
      for (const cancelAt of [Number.NaN, 3, 57, 77]) {
        const run = await runAttempt([first, second], cancelAt)
        check([first, second], cancelAt, run)
        runs++
      }
    }
  }
  assert.equal(runs, 37 * 37 * 4)
})

function check(replies: readonly Reply[], cancelAt: number, { result, sends, settledAt, lateGrants }: Run): void {
  const scenario = JSON.stringify(
    { replies, cancelAt, result: { ...result, error: undefined }, sends, settledAt, lateGrants },
    (_, part) => (typeof part === 'bigint' ? String(part) : part),
  )
  assert.ok(sends.length <= 2, `too many requests: ${scenario}`)
  assert.ok(settledAt <= 2 * CALL_MS, `settled late: ${scenario}`)
  const arrivals = sends.map((sentAt, i) => {
    const reply = replies[i]
    return typeof reply !== 'object' ? null : { sentAt, name: reply[0], at: sentAt + reply[1] }
  })
  if (result.kind === 'response') {
    const source = arrivals.find((each) => each && each.sentAt === result.sentAt && each.at === settledAt)
    assert.ok(source && RESPONSES[source.name] === result.outcome, `the result belongs to another request: ${scenario}`)
    return
  }
  // A grant that arrived before the attempt ended must be used.
  const ignored = arrivals.find((each) => each?.name === 'granted' && each.at < settledAt)
  assert.equal(ignored, undefined, `a grant was ignored: ${scenario}`)
  const leavesRecord = (name: Name) => name === 'granted' || name === 'queued'
  const after = arrivals.filter((each) => each && leavesRecord(each.name) && each.at > settledAt).length
  if (result.needsRelease) assert.equal(lateGrants, after, `a late grant or queue entry was not released: ${scenario}`)
  // A release may be skipped only if every request completed, and none with a grant or an unknown outcome.
  else
    assert.ok(
      arrivals.every((each) => each && each.at <= settledAt && !['granted', 'unknown', 'foreign'].includes(each.name)),
      `needsRelease should be set: ${scenario}`,
    )
}
