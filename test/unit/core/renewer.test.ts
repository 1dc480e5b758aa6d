import assert from 'node:assert/strict'
import test from 'node:test'
import {
  nextAction,
  type RenewalPolicy,
  type RenewalState,
  stateAfterFailure,
  stateAfterGrant,
} from '../../../src/core/renewer.js'

const POLICY: RenewalPolicy = { driftRatio: 0.01, marginMs: 2, renewEveryMs: 333, callTimeoutMs: 166, heartbeat: true }
const NO_HEARTBEAT: RenewalPolicy = { ...POLICY, heartbeat: false }
const TTL_MS = 1000

test('the first deadline and heartbeat count from the send time', () => {
  assert.deepEqual(stateAfterGrant(null, 100, TTL_MS, POLICY), { deadline: 1088, renewAt: 433 })
  assert.deepEqual(stateAfterGrant(null, 100, TTL_MS, NO_HEARTBEAT), {
    deadline: 1088,
    renewAt: Number.POSITIVE_INFINITY,
  })
})

test('the heartbeat interval is at most a third of the granted TTL', () => {
  assert.deepEqual(stateAfterGrant(null, 0, 300, POLICY), { deadline: 295, renewAt: 100 })
})

test('I1: the deadline never moves back, in whatever order responses arrive', () => {
  const sends = [0, 50, 100, 333, 400, 700, 1000]
  for (const first of sends) {
    for (const second of sends) {
      for (const ttl of [TTL_MS, 500, 100]) {
        const before = stateAfterGrant(null, first, TTL_MS, POLICY)
        const after = stateAfterGrant(before, second, ttl, POLICY)
        assert.ok(after.deadline >= before.deadline)
        assert.ok(after.deadline === before.deadline || after.deadline === second + ttl * 0.99 - 2)
      }
    }
  }
})

test('a late response can postpone the next heartbeat but not bring it forward', () => {
  const state: RenewalState = { deadline: 988, renewAt: 700 }
  assert.equal(stateAfterGrant(state, 300, TTL_MS, POLICY).renewAt, 700)
  assert.equal(stateAfterGrant(state, 600, TTL_MS, POLICY).renewAt, 933)
  assert.equal(stateAfterGrant({ deadline: 988, renewAt: 333 }, 333, TTL_MS, POLICY).renewAt, 666)
})

test('a failed renewal keeps the deadline and schedules an early retry', () => {
  const state: RenewalState = { deadline: 988, renewAt: 333 }
  assert.deepEqual(stateAfterFailure(state, 500, POLICY), { deadline: 988, renewAt: 583 })
  assert.deepEqual(stateAfterFailure(state, 500, { ...POLICY, renewEveryMs: 1 }), { deadline: 988, renewAt: 501 })
  assert.deepEqual(stateAfterFailure({ deadline: 988, renewAt: Number.POSITIVE_INFINITY }, 500, NO_HEARTBEAT), {
    deadline: 988,
    renewAt: Number.POSITIVE_INFINITY,
  })
})

test('I2: expiry takes precedence over renewal, whether or not one is in flight', () => {
  for (const deadline of [1, 2, 3]) {
    for (const renewAt of [0, 1, 2, 3, 4, Number.POSITIVE_INFINITY]) {
      for (const now of [0, 1, 2, 3, 4]) {
        for (const renewing of [true, false]) {
          const expected = now >= deadline ? 'expire' : now >= renewAt && !renewing ? 'renew' : 'wait'
          assert.equal(
            nextAction({ deadline, renewAt }, now, renewing),
            expected,
            JSON.stringify({ deadline, renewAt, now, renewing }),
          )
        }
      }
    }
  }
})

test('with the defaults, at least two renewals fit before the deadline even if they time out', () => {
  for (const ttlMs of [100, 1000, 10_000, 600_000]) {
    const policy = {
      ...POLICY,
      renewEveryMs: Math.floor(ttlMs / 3),
      callTimeoutMs: Math.min(Math.floor(ttlMs / 6), 5000),
    }
    let state = stateAfterGrant(null, 0, ttlMs, policy)
    let renewals = 0
    for (let now = state.renewAt; nextAction(state, now, false) === 'renew'; now = state.renewAt) {
      renewals++
      state = stateAfterFailure(state, now + policy.callTimeoutMs, policy)
    }
    assert.ok(renewals >= 2, `${renewals} within ${ttlMs} ms`)
  }
})
