/** Covers src/core/run.ts: what `run()` reports for each outcome of the work and of the release. */
import assert from 'node:assert/strict'
import { describe, test } from 'node:test'
import { setImmediate as nextTurn } from 'node:timers/promises'
import { CallGate } from '../../../src/core/call-gate.js'
import { callWork, runWithLease } from '../../../src/core/run.js'
import { LeaseLostError } from '../../../src/errors.js'

const lossBy = (reason) => new LeaseLostError(reason, { key: 'k', fence: 7n, reason, heldForMs: 1, lateByMs: 0 })

/** A lease whose release has the given outcome. With `expiry`, the next check finds that its deadline has passed. */
function leaseThat({ release = 'released', expiry = null, ...members } = {}) {
  const steps = []
  return {
    steps,
    key: 'k',
    fence: 7n,
    lost: null,
    unconfirmed: null,
    checkExpiry() {
      this.lost = expiry
    },
    fail: () => steps.push('fail'),
    missingError: () => lossBy('missing'),
    releaseOnce: async () => steps.push('release') && release,
    releaseInBackground: () => steps.push('background release'),
    ...members,
  }
}

/** Runs work that throws `thrown`, and checks that the caller receives that very value. */
async function failWith(thrown, lease) {
  const received = await runWithLease(new CallGate(), lease, () => Promise.reject(thrown)).then(
    assert.fail,
    (error) => error,
  )
  assert.equal(received, thrown)
  return received
}

describe('work that succeeds', () => {
  test('it receives the lease, and its result is returned after the release', async () => {
    const lease = leaseThat()
    const work = async ({ fence }) => lease.steps.push('work') && fence
    assert.equal(await runWithLease(new CallGate(), lease, work), 7n)
    assert.deepEqual(lease.steps, ['work', 'release'])
  })

  test('promises in its result are awaited through the gate, which learns the leases that they hold up', async () => {
    const awaited = []
    const gate = { calls: 0, awaitRest: (leases, _since, rest) => awaited.push(leases) && rest }
    await runWithLease(gate, leaseThat(), () => ['finished'])
    assert.deepEqual(awaited, [])

    const parts = [leaseThat(), leaseThat()]
    const [single, composite] = [leaseThat(), leaseThat({ parts })]
    for (const lease of [single, composite]) {
      await runWithLease(gate, lease, () => [nextTurn().then(() => lease.steps.push('rest'))])
      assert.deepEqual(lease.steps, ['rest', 'release'])
    }
    assert.deepEqual(awaited, [[single], parts])
  })

  test('an unconfirmed release does not undo the success', async () => {
    assert.equal(await runWithLease(new CallGate(), leaseThat({ release: 'unknown' }), () => 'result'), 'result')
  })

  test('I13: it is not a success if the deadline has passed unnoticed, and the caller awaits no release', async () => {
    const lease = leaseThat({ expiry: lossBy('expired') })
    await assert.rejects(
      runWithLease(new CallGate(), lease, () => 'result'),
      { code: 'ERR_LEASE_LOST', reason: 'expired', result: 'result' },
    )
    assert.deepEqual(lease.steps, ['background release'])
  })

  test('I13: it is not a success if the release finds the lease gone', async () => {
    await assert.rejects(
      runWithLease(new CallGate(), leaseThat({ release: 'lost' }), () => 'result'),
      { code: 'ERR_LEASE_LOST', reason: 'missing', result: 'result' },
    )
  })

  test('an asynchronous generator as its result fails the call, and the lease is released', async () => {
    const lease = leaseThat()
    await assert.rejects(
      runWithLease(new CallGate(), lease, async function* () {}),
      TypeError,
    )
    assert.deepEqual(lease.steps, ['fail', 'release'])
  })

  test('a synchronous generator is passed to the caller', async () => {
    const rows = function* () {
      yield 'row'
    }
    assert.deepEqual([...(await runWithLease(new CallGate(), leaseThat(), () => rows()))], ['row'])
  })

  test('the lease is released only after the promises in an array have settled', async () => {
    const lease = leaseThat()
    await runWithLease(new CallGate(), lease, () => [nextTurn().then(() => lease.steps.push('item'))])
    assert.deepEqual(lease.steps, ['item', 'release'])
  })

  test("it runs in the lease's span, if there is one", async () => {
    const trace = { run: (work, handle) => `traced ${work(handle)}` }
    assert.equal(await runWithLease(new CallGate(), leaseThat({ trace }), ({ key }) => key), 'traced k')
    assert.equal(callWork(undefined, String, 'no lease'), 'no lease')
  })
})

describe('work that throws', () => {
  test('the rest of it is told to stop, the lease is released, and the error is unchanged', async () => {
    const lease = leaseThat()
    assert.equal('releaseError' in (await failWith(new Error(), lease)), false)
    assert.deepEqual(lease.steps, ['fail', 'release'])
  })

  test('I13: a loss is attached to the error, and does not replace it', async () => {
    const expiry = lossBy('expired')
    assert.equal((await failWith(new Error(), leaseThat({ expiry }))).releaseError, expiry)
    assert.equal((await failWith(new Error(), leaseThat({ release: 'lost' }))).releaseError.reason, 'missing')
  })

  test('an unconfirmed release is attached with its cause, as a hidden property that can be changed', async () => {
    for (const unconfirmed of [{ error: new Error('reset') }, null]) {
      const error = await failWith(new Error(), leaseThat({ release: 'unknown', unconfirmed }))
      const { value, ...attributes } = Object.getOwnPropertyDescriptor(error, 'releaseError')
      assert.deepEqual([value.code, value.cause], ['ERR_LEASE_UNAVAILABLE', unconfirmed?.error])
      assert.deepEqual(attributes, { enumerable: false, configurable: true, writable: true })
    }
  })

  test("nothing is attached to the loss itself, or over an inner lease's failure", async () => {
    const expiry = lossBy('expired')
    assert.equal('releaseError' in (await failWith(expiry, leaseThat({ expiry }))), false)
    assert.equal((await failWith({ releaseError: 'inner' }, leaseThat({ expiry }))).releaseError, 'inner')
  })

  test('I13: a value that is no object, or cannot be changed, is thrown as it is', async () => {
    for (const thrown of ['text', null, undefined, Object.freeze(new Error()), () => {}])
      assert.equal((await failWith(thrown, leaseThat({ release: 'lost' })))?.releaseError, undefined)
  })
})
