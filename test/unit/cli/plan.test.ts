import assert from 'node:assert/strict'
import { test } from 'node:test'
import { CliError } from '../../../src/cli/exit.js'
import {
  assertStoreSupports,
  createPlan,
  createPlanner,
  type Durations,
  fitPlan,
  type Plan,
  stepAt,
} from '../../../src/cli/run/plan.js'
import { parseDuration } from '../../../src/connect/duration.js'
import { deadlineOf } from '../../../src/core/deadline.js'
import { DEFAULTS } from '../../../src/core/options.js'
import { redisTraits } from '../../../src/stores/redis/options.js'
import { sqliteTraits } from '../../../src/stores/sqlite.js'

test('the default grace period is a fifth of the TTL, up to 5 s', () => {
  assert.deepEqual(createPlan(10_000, undefined), { graceMs: 2_000, marginMs: 500, lookEveryMs: 100 })
  assert.deepEqual(createPlan(2_000, undefined), { graceMs: 400, marginMs: 100, lookEveryMs: 100 })
  assert.equal(createPlan(60_000, undefined).graceMs, 5_000)
})

test('every accepted plan allows one failed renewal before TERM and sends KILL before the deadline', () => {
  let accepted = 0
  for (const ttlMs of [50, 100, 150, 200, 300, 500, 1_000, 2_000, 5_000, 10_000, 30_000, 60_000, 600_000]) {
    for (const share of [undefined, 0, 0.1, 0.2, 0.3, 0.35, 0.36, 0.4, 0.5, 1]) {
      let plan: Plan
      try {
        plan = createPlan(ttlMs, share === undefined ? undefined : Math.floor(ttlMs * share))
      } catch (error) {
        assert.ok(error instanceof CliError && error.exitCode === 64)
        continue
      }
      accepted++
      const deadline = deadlineOf(0, ttlMs, DEFAULTS)
      const repeated = DEFAULTS.renewEveryMs(ttlMs) * 1.25 + DEFAULTS.callTimeoutMs(ttlMs)
      assert.equal(stepAt(repeated, deadline, plan), 'wait', `${ttlMs} ${share}`)
      assert.equal(stepAt(deadline - plan.marginMs, deadline, plan), 'kill')
      assert.equal(
        stepAt(deadline - plan.marginMs - plan.graceMs, deadline, plan),
        plan.graceMs > 0 ? 'terminate' : 'kill',
      )
      assert.ok(plan.marginMs >= 25)
    }
  }
  assert.ok(accepted > 60, `${accepted}`)
})

test('the error for a short TTL states the exact minimum', () => {
  for (const grace of [undefined, 0, 10, 100, 1_000, 60_000]) {
    for (const ttlMs of [0, 1, 50]) {
      const message = refusedPlan(ttlMs, grace)
      const least = /--ttl (?:must be|of) at least (\w+)/.exec(message)?.[1]
      const leastMs = parseDuration('--ttl', least ?? '')
      for (let works = leastMs; works < leastMs + 500; works++) createPlan(works, grace)
      assert.match(refusedPlan(leastMs - 1, grace), new RegExp(`at least ${least}`), message)
      assert.doesNotMatch(message, /\d{4,}ms/)
    }
  }
})

function refusedPlan(ttlMs: number, grace: number | undefined): string {
  try {
    createPlan(ttlMs, grace)
  } catch (error) {
    assert.ok(error instanceof CliError && error.exitCode === 64)
    return error.message
  }
  return assert.fail(`--ttl ${ttlMs}ms with --grace ${grace} was accepted`)
}

test('the default grace period fits every TTL of 300 ms or more', () => {
  for (let ttlMs = 300; ttlMs < 100_000; ttlMs += 37) createPlan(ttlMs, undefined)
})

const DURATIONS: Durations = { ttlMs: 10_000, graceMs: undefined, lockDelayMs: 0, minHoldMs: 0 }
const refused = (message: RegExp) => (error: unknown) => {
  assert.ok(error instanceof CliError && error.exitCode === 64, String(error))
  assert.match(error.message, message)
  return true
}

test("an unsupported duration is rejected with its flag and the store's limit", () => {
  const store = { name: 'sqlite', traits: sqliteTraits }
  const lacking = { name: 'plain', traits: { ...sqliteTraits, lockDelay: false } }
  const bounded = { name: 'short', traits: { ...sqliteTraits, ttlMinMs: 1_000, ttlMaxMs: 30_000 } }
  const check = (more: Partial<Durations>, on = store) => assertStoreSupports({ ...DURATIONS, ...more }, on)
  check({ lockDelayMs: 1_000, minHoldMs: 60_000 })
  check({}, lacking)
  check({ lockDelayMs: 20_000 }, bounded)
  for (const [more, on, message] of [
    [
      { lockDelayMs: 1_500 },
      lacking,
      /^--lock-delay must be 0s on plain, .* but got 1s500ms; omit the option, or use Redis, .*the lease table/,
    ],
    [{ minHoldMs: 60_000 }, lacking, /^--min-hold must be 0s on plain, .* but got 1m; omit the option/],
    [{ ttlMs: 500 }, bounded, /^--ttl must be between 1s and 30s on short, but got 500ms$/],
    [{ ttlMs: 31_000 }, bounded, /^--ttl must be between 1s and 30s on short, but got 31s$/],
    [{ lockDelayMs: 20_001 }, bounded, /^--lock-delay must be at most 20s with --ttl 10s on short .*but got 20s1ms$/],
    [{}, { name: 'tied', traits: { ...sqliteTraits, detachable: false } }, /^run is not supported on tied, .*; use/],
  ] as const)
    assert.throws(() => check(more, on), refused(message))
})

test('keeps the plan if the granted TTL is at least the requested one', () => {
  const requested = createPlan(10_000, 3_000)
  for (const granted of [10_000, 12_000])
    assert.equal(fitPlan(granted, { ...DURATIONS, graceMs: 3_000 }, requested), requested)
})

test('a shorter granted TTL gives a plan that fits or an error', () => {
  let accepted = 0
  for (const ttlMs of [1_000, 3_000, 10_000, 60_000, 600_000])
    for (const share of [0.3, 0.5, 0.6, 0.7, 0.8, 0.9, 0.99])
      for (const grace of [undefined, 0, 0.05, 0.2, 0.3]) {
        const graceMs = grace === undefined ? undefined : Math.floor(ttlMs * grace)
        const granted = Math.floor(ttlMs * share)
        try {
          const plan = fitPlan(granted, { ...DURATIONS, ttlMs, graceMs }, createPlan(ttlMs, graceMs))
          const deadline = deadlineOf(0, granted, DEFAULTS)
          const renewEveryMs = DEFAULTS.renewEveryMs(ttlMs)
          const repeated = Math.min(renewEveryMs, granted / 3) + DEFAULTS.callTimeoutMs(ttlMs) + renewEveryMs / 4
          assert.equal(stepAt(repeated, deadline, plan), 'wait', `${granted} of ${ttlMs}, grace ${graceMs}`)
          if (graceMs !== undefined) assert.equal(plan.graceMs, graceMs)
          accepted++
        } catch (error) {
          if (error instanceof assert.AssertionError) throw error
          refused(/^--grace must be at most \S+ because the store granted only |^the store granted only /)(error)
        }
      }
  assert.ok(accepted > 60, `${accepted}`)
})

test('control: the original plan leaves no time to retry a renewal under a shorter TTL', () => {
  const requested = createPlan(10_000, 3_000)
  const repeated = DEFAULTS.renewEveryMs(10_000) * 1.25 + DEFAULTS.callTimeoutMs(10_000)
  assert.notEqual(stepAt(repeated, deadlineOf(0, 8_000, DEFAULTS), requested), 'wait')
  assert.throws(
    () => fitPlan(8_000, { ...DURATIONS, graceMs: 3_000 }, requested),
    refused(/^--grace must be at most 2s\d+ms because the store granted only 8s of --ttl 10s, but got 3s$/),
  )
  assert.throws(
    () => fitPlan(3_000, DURATIONS, createPlan(10_000, undefined)),
    refused(/^the store granted only 3s of --ttl 10s, too short to renew/),
  )
})

test('a long TTL is planned for the time that a renewal is valid, and the minimum hold is not limited', () => {
  const traits = redisTraits
  const durations = { ...DURATIONS, ttlMs: 3_600_000, lockDelayMs: 20_000, minHoldMs: 3_600_000 }
  assertStoreSupports(durations, { name: 'redis', traits })
  assert.deepEqual(createPlanner(durations, traits)(3_600_000), createPlan(10_000, undefined))
  assert.throws(() => createPlanner({ ...durations, graceMs: 5_000 }, traits), /--grace .* lost after 10s/)
  const onSession = createPlanner({ ...durations, lockDelayMs: 0 }, { ...traits, lockDelay: false })
  assert.deepEqual(onSession(30_000), createPlan(30_000, undefined))
})
