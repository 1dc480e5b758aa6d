/**
 * Covers src/core/renewer.ts: when renewals are sent, which responses extend a lease, and when the lease ends. The
 * first group tests the pure functions. The others drive a `LeaseRenewer` against a store that the test answers.
 */
import assert from 'node:assert/strict'
import { describe, test } from 'node:test'
import { Registry } from '../../../src/core/registry.js'
import {
  LeaseRenewer,
  nextAction,
  type RenewalPolicy,
  type RenewalState,
  stateAfterFailure,
  stateAfterGrant,
} from '../../../src/core/renewer.js'
import { KEY, outcomeOf, RENEWED, scriptedStore } from '../../support/core/scripted-store.js'

const POLICY: RenewalPolicy = { driftRatio: 0.01, marginMs: 2, renewEveryMs: 333, callTimeoutMs: 166, heartbeat: true }
const NO_HEARTBEAT: RenewalPolicy = { ...POLICY, heartbeat: false }
const TTL_MS = 1000
const HELD = { key: KEY, owner: 'owner', ttlMs: TTL_MS, lockDelayMs: 0, fence: 7n, fenceFloor: 0n }
const FAILURE = new Error('connection reset')

/**
 * Starts to renew a lease that was granted at time 0. By default, it expires at 988, a heartbeat is due every 300 ms, a
 * call times out after 200 ms, and a failure is retried after 75 ms. `add` starts another lease on the same store.
 */
function start({ keepAlive = false, tuning = {}, ttlMs = TTL_MS, ...policy } = {}) {
  const script = scriptedStore({ tuning })
  const { clock } = script
  const registry = new Registry(script.store, clock)
  const add = (sentAt = clock.now()) => {
    const events = []
    const errors = []
    const listener = {
      onRenewed: (latencyMs, now) => events.push(`renewed at ${now} in ${latencyMs}`),
      onAtRisk(error) {
        events.push(`at risk at ${clock.now()}`)
        errors.push(error)
      },
      onLost: (reason) => events.push(`${reason} at ${clock.now()}`),
    }
    const settings = { ...POLICY, renewEveryMs: 300, callTimeoutMs: 200, ...policy }
    const grant = { sentAt, receivedAt: clock.now(), ttlMs }
    const renewer = new LeaseRenewer(registry, { ...HELD, ttlMs }, settings, grant, listener, keepAlive)
    return { renewer, events, errors }
  }
  return { ...script, ...add(), add, renewals: script.calls.renew }
}

describe('the schedule', () => {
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
})

describe('the heartbeat', () => {
  test('I1: a renewal counts from when it was sent, however slow its response', async () => {
    const { renewer, renewals, events, advanceTo, sent } = start()
    assert.equal(renewer.deadline, 988)
    await advanceTo(450)
    await renewals[0].reply(RENEWED)
    assert.equal(renewer.deadline, 300 + 988)
    assert.deepEqual(events, ['renewed at 450 in 150'])
    await advanceTo(600)
    assert.deepEqual(sent('renew'), [300, 600])
  })

  test('I1: a grant counts from when it was requested', async () => {
    const { add, advanceTo } = start()
    await advanceTo(100)
    assert.equal(add(40).renewer.deadline, 40 + 988)
  })

  test('I1: a renewal counts for the TTL that the store granted', async () => {
    const { renewer, renewals, advanceTo } = start()
    await advanceTo(300)
    await renewals[0].reply({ ...RENEWED, ttlMs: 800 })
    assert.equal(renewer.deadline, 300 + 790)
  })

  test('a renewal names the grant, and tells the store its timeout', async () => {
    const { renewals, advanceTo } = start()
    await advanceTo(300)
    assert.deepEqual(renewals[0].ref, HELD)
    assert.equal(renewals[0].options.timeoutMs, 200)
  })

  test('leases that are due within a twentieth of the interval renew together', async () => {
    const { add, advanceTo, sent } = start()
    await advanceTo(16)
    add(15)
    add(16)
    await advanceTo(400)
    assert.deepEqual(sent('renew'), [300, 300, 316])
  })

  test('a heartbeat keeps the process running only if its lease does', async () => {
    for (const keepAlive of [true, false]) {
      const { clock, advanceTo } = start({ keepAlive })
      assert.equal(clock.keptAliveBy > 0, keepAlive)
      await advanceTo(300)
      assert.equal(clock.keptAliveBy > 0, keepAlive)
    }
  })
})

describe('expiry', () => {
  test('I2: without a heartbeat, nothing is sent and the lease ends at its deadline', async () => {
    const { events, advanceTo, sent } = start({ heartbeat: false })
    await advanceTo(2000)
    assert.deepEqual(events, ['expired at 988'])
    assert.deepEqual(sent('renew'), [])
  })

  test('I2: a renewal that hangs does not delay the expiry, and is cancelled by it', async () => {
    const { renewer, renewals, events, advanceTo } = start({ callTimeoutMs: 5000 })
    void renewer.renew()
    await advanceTo(988)
    assert.deepEqual(events, ['expired at 988'])
    assert.equal(renewals.length, 1)
    assert.equal(renewals[0].options.aborted, true)
  })

  test('I2: a retry that would come after the deadline does not delay the expiry', async () => {
    const { renewer, renewals, events, advanceTo } = start({ callTimeoutMs: 5000 })
    void renewer.renew()
    await advanceTo(950)
    await renewals[0].fail(FAILURE)
    await advanceTo(2000)
    assert.deepEqual(events, ['at risk at 950', 'expired at 988'])
  })

  test('a retry that is due at the deadline is not sent, even together with an earlier one', async () => {
    const { renewer, renewals, add, advanceTo, sent } = start({ callTimeoutMs: 5000 })
    void renewer.renew()
    void add().renewer.renew()
    await advanceTo(903)
    await renewals[0].fail(FAILURE)
    await advanceTo(988 - 75)
    await renewals[1].fail(FAILURE)
    await advanceTo(2000)
    assert.deepEqual(sent('renew'), [0, 0, 978])
  })

  test('I2: reading the clock detects the expiry before any timer has fired, and reports it once', () => {
    const { renewer, events, clock } = start()
    clock.block(987)
    renewer.checkExpiry(clock.now())
    assert.deepEqual(events, [])
    clock.block(1)
    renewer.checkExpiry(clock.now())
    renewer.checkExpiry(clock.now())
    assert.deepEqual(events, ['expired at 988'])
  })

  test('I2: a heartbeat that was blocked until the deadline is not sent', async () => {
    const { events, clock, advanceTo, sent } = start()
    clock.block(988)
    await advanceTo(2000)
    assert.deepEqual(events, ['expired at 988'])
    assert.deepEqual(sent('renew'), [])
  })

  test('I2: a success that is read at the deadline does not revive the lease', async () => {
    const { renewer, renewals, events, clock, advanceTo } = start()
    await advanceTo(300)
    clock.block(688)
    await renewals[0].reply(RENEWED)
    assert.deepEqual(events, ['expired at 988'])
    assert.equal(renewer.deadline, 988)
  })

  test('I2: leases with nearly the same deadline share a timer, yet each ends at its own', async () => {
    const { events, add, clock, advanceTo, sent } = start({ heartbeat: false })
    await advanceTo(10)
    const later = add()
    assert.equal(clock.pendingTimers, 1)
    await advanceTo(2000)
    assert.deepEqual([events, later.events], [['expired at 988'], ['expired at 998']])
    assert.deepEqual(sent('renew'), [], 'the shared timer must not renew a lease that has no heartbeat')
  })

  test('within a fiftieth of the TTL of its deadline, a lease has an exact timer', async () => {
    const { add, clock, advanceTo } = start({ heartbeat: false })
    await advanceTo(969)
    add(1)
    assert.equal(clock.pendingTimers, 2)
  })

  test('a shared timer that fires during a renewal does not start a second one', async () => {
    const { renewer, add, advanceTo, sent } = start({ callTimeoutMs: 5000 })
    await advanceTo(5)
    const later = add()
    void renewer.renew()
    void later.renewer.renew()
    await advanceTo(2000)
    assert.deepEqual(sent('renew'), [5, 5])
    assert.deepEqual(later.events, ['expired at 993'])
  })
})

describe('a refused renewal', () => {
  test("I12: the lease ends with the store's reason, and leaves no timer", async () => {
    const { renewals, events, clock, advanceTo } = start()
    await advanceTo(300)
    await renewals[0].reply({ kind: 'lost', reason: 'revoked' })
    assert.deepEqual(events, ['revoked at 300'])
    assert.equal(clock.pendingTimers, 0)
  })

  test('I5: a success with another fencing token ends the lease', async () => {
    const { renewer, renewals, events, advanceTo } = start()
    await advanceTo(300)
    await renewals[0].reply({ ...RENEWED, fence: 8n })
    assert.deepEqual(events, ['taken at 300'])
    assert.equal(renewer.deadline, 988)
  })
})

describe('a failed renewal', () => {
  test('I8: the deadline stays, and a retry follows after a quarter of the interval', async () => {
    const { renewer, renewals, events, errors, advanceTo, sent } = start()
    await advanceTo(310)
    await renewals[0].fail(FAILURE)
    assert.deepEqual([events, errors], [['at risk at 310'], [FAILURE]])
    assert.equal(renewer.deadline, 988)
    await advanceTo(400)
    assert.deepEqual(sent('renew'), [300, 385])
    await renewals[1].reply(RENEWED)
    assert.equal(renewals[0].options.aborted, false, 'a call that has ended needs no cancellation')
  })

  test('I8: an invalid response counts as a failure', async () => {
    const invalid = [undefined, { ...RENEWED, kind: 'granted' }, { ...RENEWED, fence: 7 }, { ...RENEWED, ttlMs: 1 / 0 }]
    for (const response of invalid) {
      const { renewer, renewals, events, errors, advanceTo } = start()
      await advanceTo(300)
      await renewals[0].reply(response)
      assert.deepEqual(events, ['at risk at 300'])
      assert.match(errors[0].message, /invalid response to renew/)
      assert.equal(renewer.deadline, 988)
    }
  })

  test('I8: if the store hangs, the timeouts shrink with the remaining time, and the lease ends', async () => {
    const { renewals, events, advanceTo, sent } = start()
    await advanceTo(988)
    // The timeouts are 200 (the call timeout), 200, 144 (half of the rest) and 75 (the pause between retries).
    assert.deepEqual(sent('renew'), [300, 500, 700, 844, 919])
    assert.equal(events.at(-1), 'expired at 988')
    assert.ok(renewals.every(({ options }) => options.aborted))
  })

  test('a success that arrives after its timeout extends the lease, and does not end the next renewal', async () => {
    const { renewer, renewals, events, advanceTo } = start()
    await advanceTo(550)
    assert.equal(renewals[0].options.aborted, false)
    const next = outcomeOf(renewer.waitForRenewal())
    await renewals[0].reply(RENEWED)
    assert.deepEqual(events, ['at risk at 500', 'renewed at 550 in 250'])
    assert.equal(renewer.deadline, 300 + 988)
    assert.deepEqual(next, {})
  })

  test('a late success does not cancel a later renewal that has timed out too', async () => {
    const { renewer, renewals, advanceTo } = start()
    await advanceTo(750)
    await renewals[0].reply(RENEWED)
    assert.equal(renewals[1].options.aborted, false)
    await renewals[1].reply(RENEWED)
    assert.equal(renewer.deadline, 500 + 988)
  })

  test('the success of the current renewal cancels those that timed out, and no later one', async () => {
    const { renewals, advanceTo } = start()
    await advanceTo(750)
    await renewals[2].reply(RENEWED)
    await advanceTo(1000)
    assert.deepEqual(
      renewals.map(({ options }) => options.aborted),
      [true, true, false, false],
    )
  })

  test('an old renewal that fails after its timeout does not end the current one', async () => {
    const { renewer, renewals, events, advanceTo, sent } = start()
    await advanceTo(510)
    const current = outcomeOf(renewer.waitForRenewal())
    await renewals[0].fail(FAILURE)
    await advanceTo(690)
    assert.deepEqual(current, {})
    assert.deepEqual(events, ['at risk at 500'])
    assert.deepEqual(sent('renew'), [300, 500])
  })
})

describe('renew()', () => {
  test('it sends at once, keeps the process running until the response, and postpones the heartbeat', async () => {
    const { renewer, renewals, clock, advanceTo, sent } = start()
    await advanceTo(100)
    assert.equal(renewer.waitForRenewal(), null)
    const result = outcomeOf(renewer.renew())
    assert.equal(clock.keptAliveBy, 1)
    await renewals[0].reply(RENEWED)
    assert.deepEqual(result, { value: null })
    assert.equal(clock.keptAliveBy, 0)
    await advanceTo(400)
    assert.deepEqual(sent('renew'), [100, 400])
  })

  test('I8: it resolves with the error of a failed call', async () => {
    const { renewer, renewals } = start({ heartbeat: false })
    const result = outcomeOf(renewer.renew())
    await renewals[0].fail(FAILURE)
    assert.deepEqual(result, { value: FAILURE })
  })

  test('concurrent calls renew one after another, and each gets its own result', async () => {
    const { renewer, renewals } = start()
    const results = [renewer.renew(), renewer.renew(), renewer.renew()].map(outcomeOf)
    await renewals[0].reply(RENEWED)
    assert.equal(renewals.length, 2)
    await renewals[1].fail(FAILURE)
    await renewals[2].reply(RENEWED)
    assert.deepEqual(results, [{ value: null }, { value: FAILURE }, { value: null }])
  })
})

describe('setLife()', () => {
  const life = { pids: [42] }

  test('every renewal carries the change until one of them succeeds', async () => {
    const { renewer, renewals, advanceTo } = start()
    renewer.setLife(life)
    await advanceTo(300)
    await renewals[0].fail(FAILURE)
    await advanceTo(375)
    await renewals[1].reply(RENEWED)
    await advanceTo(675)
    assert.deepEqual(
      renewals.map(({ ref }) => ref),
      [{ ...HELD, life }, { ...HELD, life }, HELD],
    )
  })

  test('a renewal that was already in flight does not confirm the change', async () => {
    const { renewer, renewals, advanceTo } = start()
    renewer.setLife({ pids: [41] })
    await advanceTo(300)
    renewer.setLife(life)
    await renewals[0].reply(RENEWED)
    await advanceTo(600)
    assert.deepEqual(renewals[1].ref.life, life)
  })
})

describe('hints', () => {
  /** Answers each renewal at once and follows it with a hint, and returns the gaps between the renewals. */
  async function gapsUnderConstantHints(count, options) {
    const { renewer, renewals, advanceTo, sent } = start(options)
    for (let index = 0; index <= count; index++) {
      renewer.onHint()
      await advanceTo(renewer.renewAt)
      await renewals[index].reply({ ...RENEWED, ttlMs: options.ttlMs ?? TTL_MS })
    }
    return sent('renew').flatMap((at, index, times) => (index === 0 ? [] : at - times[index - 1]))
  }

  test('a hint causes a renewal at once', async () => {
    const { renewer, advanceTo, sent } = start()
    await advanceTo(50)
    renewer.onHint()
    await advanceTo(50)
    assert.deepEqual(sent('renew'), [50])
  })

  test('a hint during a renewal causes one more as soon as that one ends', async () => {
    const { renewer, renewals, advanceTo, sent } = start()
    await advanceTo(310)
    renewer.onHint()
    await advanceTo(320)
    await renewals[0].reply(RENEWED)
    assert.deepEqual(sent('renew'), [300, 320])
    await renewals[1].reply(RENEWED)
    await advanceTo(620)
    assert.deepEqual(sent('renew'), [300, 320, 620])
  })

  test('a hint during a renewal that was itself caused by a hint is not counted twice', async () => {
    const { renewer, renewals, advanceTo, sent } = start()
    renewer.onHint()
    await advanceTo(10)
    await renewals[0].reply(RENEWED)
    void renewer.renew()
    renewer.onHint()
    await renewals[1].reply(RENEWED)
    await advanceTo(200)
    assert.deepEqual(sent('renew'), [0, 10, 75])
  })

  test('hints never postpone a renewal that is due sooner', async () => {
    const { renewer, renewals, advanceTo, sent } = start()
    renewer.onHint()
    await advanceTo(10)
    await renewals[0].reply(RENEWED)
    for (let count = 0; count < 3; count++) renewer.onHint()
    await advanceTo(200)
    assert.deepEqual(sent('renew'), [0, 75])
  })

  test('a hint that coincides with a heartbeat does not delay the next hint', async () => {
    const { renewer, renewals, clock, advanceTo, sent } = start()
    clock.block(300)
    renewer.onHint()
    await advanceTo(310)
    await renewals[0].reply(RENEWED)
    renewer.onHint()
    await advanceTo(310)
    assert.deepEqual(sent('renew'), [300, 310])
  })

  test('constant hints cause a burst of renewals 100 ms apart, and then one a second', async () => {
    const gaps = await gapsUnderConstantHints(19, { ttlMs: 30_000, renewEveryMs: 10_000 })
    assert.deepEqual(gaps, [...Array(16).fill(100), 400, 1000, 1000])
  })

  test('with a short interval, constant hints cause four renewals in each', async () => {
    assert.deepEqual(await gapsUnderConstantHints(19, { renewEveryMs: 200 }), Array(19).fill(50))
  })

  test('without a heartbeat, hints are ignored', async () => {
    const { renewer, advanceTo, sent } = start({ heartbeat: false })
    renewer.onHint()
    await advanceTo(500)
    assert.deepEqual(sent('renew'), [])
  })
})

describe('stopping', () => {
  test('I12: a stopped renewer has no timer, sends nothing and reports nothing', async () => {
    const { renewer, events, clock, advanceTo, sent } = start()
    renewer.stop()
    renewer.onHint()
    assert.equal(await renewer.renew(), null)
    assert.equal(clock.pendingTimers, 0)
    await advanceTo(2000)
    renewer.checkExpiry(2000)
    assert.deepEqual([events, sent('renew')], [[], []])
  })

  test('I4: a renewal that is still queued is never sent, so it cannot follow the release', async () => {
    const { renewer, renewals, add } = start({ tuning: { maxRenewals: 1 } })
    void renewer.renew()
    const queued = add().renewer
    const result = outcomeOf(queued.renew())
    queued.stop()
    assert.equal(queued.waitForRenewal(), null)
    await renewals[0].reply(RENEWED)
    assert.deepEqual(result, { value: null })
    assert.equal(renewals.length, 1)
  })

  test('I12: a renewal in flight can be awaited, but its result changes nothing', async () => {
    for (const [answer, response, value] of [
      ['reply', RENEWED, null],
      ['fail', FAILURE, FAILURE],
    ]) {
      const { renewer, renewals, events, clock, advanceTo } = start()
      await advanceTo(300)
      renewer.stop()
      const result = outcomeOf(renewer.waitForRenewal())
      assert.equal(renewals[0].options.aborted, false)
      await renewals[0][answer](response)
      assert.deepEqual([result, events], [{ value }, []])
      assert.equal(renewer.deadline, 988)
      assert.equal(clock.pendingTimers, 0)
    }
  })

  test('I12: renewals that timed out are cancelled at once, and the one in flight at its timeout', async () => {
    const { renewer, renewals, advanceTo } = start()
    await advanceTo(550)
    renewer.stop()
    assert.deepEqual([renewals[0].options.aborted, renewals[1].options.aborted], [true, false])
    await advanceTo(700)
    assert.equal(renewals[1].options.aborted, true)
  })

  test('a loss that another connection has learned of ends the lease once, unless it has stopped', async () => {
    const { renewer, renewals, events, add, advanceTo } = start()
    const stopped = add()
    stopped.renewer.stop()
    for (const each of [renewer, renewer, stopped.renewer]) each.lose('revoked')
    await advanceTo(2000)
    assert.deepEqual([events, stopped.events, renewals], [['revoked at 0'], [], []])
  })

  test('I12: dispose() also cancels the renewal in flight', async () => {
    const { renewer, renewals, events, advanceTo } = start()
    await advanceTo(300)
    renewer.dispose()
    assert.equal(renewals[0].options.aborted, true)
    await advanceTo(2000)
    assert.deepEqual([events, renewals.length], [[], 1])
  })
})
