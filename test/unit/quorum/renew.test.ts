/**
 * The rules of a quorum's renewal: which grants count, how the lease is extended to members that lack it (a repair),
 * and how a process renews a lease that it did not acquire. The member timeout is 100 ms.
 */
import assert from 'node:assert/strict'
import { describe, test } from 'node:test'
import { StoreError } from '../../../src/errors.js'
import { claimOf, failure, holding, key, renewed, scriptedQuorum, TTL_MS } from './scripted.js'

const RENEW_ALL = ['renew a', 'renew b', 'renew c']
const RENEW_TWO = ['renew a', 'renew b']
const RENEW_AND_REPAIR = [...RENEW_TWO, 'acquire c']
const INSPECT_ALL = ['inspect a', 'inspect b', 'inspect c']

/** Acquires the lease with the token 5 at a and b. Then `third` gives the answer of c. */
async function held(third = (c) => c.grant(), options = {}) {
  const quorum = await scriptedQuorum(options)
  const { a, b, c } = quorum
  quorum.acquire()
  await a.grant()
  await b.grant()
  await third(c)
  quorum.sent()
  /** Renews successfully at a and b, and returns every request that was sent meanwhile. */
  const renewAtTwo = async (lease = {}) => {
    const renewal = quorum.renew(lease)
    await a.confirm()
    await b.confirm()
    assert.equal(renewal.outcome?.kind, 'renewed')
    return quorum.sent()
  }
  return { ...quorum, renewAtTwo }
}

const refusal = (c) => c.refuse()

describe('a renewal', () => {
  test('it goes to every member that granted, and succeeds as soon as a majority confirms', async () => {
    const { renew, sent, clock, a, c } = await held()
    const renewal = renew()
    await a.confirm()
    assert.ok(renewal.isPending)
    await c.confirm()
    assert.deepEqual(renewal.outcome, renewed(5n))
    assert.deepEqual(sent(), RENEW_ALL)
    assert.equal(clock.pendingTimers, 0)
  })

  test("each member is asked about its own token, and the caller gets the lease's", async () => {
    const { renew, a, c } = await held((member) => member.grant(3n))
    const renewal = renew()
    assert.equal(a.last('renew').argument.fence, 5n)
    assert.deepEqual([c.last('renew').argument.fence, c.last('renew').argument.fenceFloor], [3n, 5n])
    await c.confirm(3n)
    await a.confirm(5n)
    assert.deepEqual(renewal.outcome, renewed(5n))
  })

  test('it lasts for the shortest TTL of its majority, and is remembered for that and the lock delay', async () => {
    const { renew, state, advance, clock, a, b } = await held()
    await advance(3_000)
    const renewal = renew({ lockDelayMs: 500 })
    await a.confirm(5n, 8_000)
    await b.confirm(5n, 9_000)
    assert.deepEqual(renewal.outcome, renewed(5n, 8_000))
    assert.equal(state().hasExpired(clock.now() + 8_499), false)
    assert.equal(state().hasExpired(clock.now() + 8_500), true)
  })

  test('I19: a member that confirms with another token has interrupted its grant, and does not count', async () => {
    const { renew, a, b, c } = await held()
    const renewal = renew()
    await a.confirm(5n)
    await b.confirm(9n)
    assert.ok(renewal.isPending)
    await c.confirm(9n)
    assert.deepEqual(renewal.outcome, { kind: 'lost', reason: 'taken' })
  })

  test('I19: a grant that arrives after the renewal was sent does not make its confirmation count', async () => {
    const { acquire, renew, a, b, c } = await held()
    const renewal = renew()
    acquire()
    await b.grant(9n)
    await a.confirm(5n)
    await b.confirm(9n)
    await c.deny()
    assert.deepEqual(renewal.outcome, { kind: 'lost', reason: 'taken' })
  })

  test('I5: a lease that no majority has is lost, and is not acquired again', async () => {
    const { renew, sent, a, b } = await held(refusal)
    const renewal = renew()
    await a.confirm()
    await b.deny('revoked')
    assert.deepEqual(renewal.outcome, { kind: 'lost', reason: 'revoked' })
    assert.deepEqual(sent(), RENEW_TWO)
  })

  test('I8: the result is unknown if it depends on a silent member', async () => {
    const { renew, sent, a } = await held(refusal)
    const renewal = renew()
    await a.confirm()
    assert.equal((await renewal.end()).error.effect, 'unknown')
    assert.deepEqual(sent(), RENEW_TWO)
  })
})

describe('a repair', () => {
  test('after a renewal, the lease is acquired at a member that lacks it, and renewed there from then on', async () => {
    const { renewAtTwo, c } = await held(refusal)
    assert.deepEqual(await renewAtTwo(), RENEW_AND_REPAIR)
    await c.grant(9n)
    assert.deepEqual(await renewAtTwo(), RENEW_ALL)
    assert.equal(c.last('renew').argument.fence, 9n)
  })

  test("it has the renewal's terms, the lease's token as its floor, no queue and no minimum hold", async () => {
    const { renewAtTwo, state, c } = await held(refusal)
    state().replaceClaim(claimOf({ label: 'worker', queue: true, minHoldMs: 60_000, life: { pids: [1] } }))
    const terms = { ttlMs: 4_000, lockDelayMs: 500 }
    const expected = claimOf({ ...terms, label: 'worker', fenceFloor: 5n, life: { pids: [1] } })
    await renewAtTwo(terms)
    assert.deepEqual(c.last('acquire').argument, expected)
    await c.fail('none')
    await renewAtTwo({ ...terms, life: { pids: [2] } })
    assert.deepEqual(c.last('acquire').argument, { ...expected, life: { pids: [2] } })
  })

  test('a member gets one repair at a time, and another after it has refused', async () => {
    const { renewAtTwo, advance, c } = await held(refusal)
    await renewAtTwo()
    assert.deepEqual(await renewAtTwo(), RENEW_TWO)
    await c.refuse()
    assert.deepEqual(await renewAtTwo(), RENEW_TWO)
    await advance(TTL_MS)
    assert.deepEqual(await renewAtTwo(), RENEW_AND_REPAIR)
  })

  test('I19: a member that lost the lease is left alone for one TTL, so that a revocation is not undone', async () => {
    const { renew, renewAtTwo, advance, sent, a, b, c } = await held()
    renew()
    await c.deny()
    await a.confirm()
    await b.confirm()
    assert.deepEqual(sent(), RENEW_ALL)
    await advance(TTL_MS - 1)
    assert.deepEqual(await renewAtTwo(), RENEW_TWO)
    await advance(1)
    assert.deepEqual(await renewAtTwo(), RENEW_AND_REPAIR)
  })

  test('I19: so is a member whose reply to a repair was lost, because its grant may have been revoked', async () => {
    const { renewAtTwo, advance, c } = await held(refusal)
    await renewAtTwo()
    await c.fail('unknown')
    assert.deepEqual(await renewAtTwo(), RENEW_TWO)
    await advance(TTL_MS)
    assert.deepEqual(await renewAtTwo(), RENEW_AND_REPAIR)
  })

  test('a repair that certainly had no effect is repeated after the next renewal', async () => {
    const { renewAtTwo, c } = await held(refusal)
    await renewAtTwo()
    await c.fail('none')
    assert.deepEqual(await renewAtTwo(), RENEW_AND_REPAIR)
  })

  test('I4: a member that has released the owner token is never asked again', async () => {
    const { renewAtTwo, advance, c } = await held(refusal)
    await renewAtTwo()
    await c.fail('released')
    await renewAtTwo()
    await advance(TTL_MS)
    assert.deepEqual(await renewAtTwo(), RENEW_TWO)
  })

  test('a member that is excluded for its clock is not repaired', async () => {
    const { renewAtTwo, c } = await held(refusal)
    c.member.exclusionReason = 'its clock is ahead'
    assert.deepEqual(await renewAtTwo(), RENEW_TWO)
  })

  test('the release of the lease covers a repair in flight, and is repeated if the repair is granted', async () => {
    const { renewAtTwo, context, state, sent, c } = await held(refusal)
    await renewAtTwo()
    context.releaseEverywhere(state())
    assert.deepEqual(sent(), ['release a', 'release b', 'release c'])
    await c.grant(9n)
    assert.deepEqual(sent(), ['release c'])
  })

  test('detaching the lease and closing the store can wait for a repair', async () => {
    const { renewAtTwo, observe, context, state, advance, c } = await held(refusal)
    await renewAtTwo()
    const waits = [observe(state().requests.whenIdle()), observe(context.background.whenIdle())]
    await advance(1)
    assert.ok(waits.every((each) => each.isPending))
    await c.grant()
    assert.ok(waits.every((each) => !each.isPending))
  })
})

describe('a repair at a member that has never responded', () => {
  const unreached = () => held((c) => c.reply('probe', failure('none')), { unprobed: 'c' })

  test('the member is probed first', async () => {
    const { renewAtTwo, sent, c } = await unreached()
    assert.deepEqual(await renewAtTwo(), [...RENEW_TWO, 'probe c'])
    await c.reply('probe', { id: 'c' })
    assert.deepEqual(sent(), ['acquire c'])
  })

  test('it gets no request if it turns out to be the same server as another member', async () => {
    const { renewAtTwo, sent, c } = await unreached()
    await renewAtTwo()
    await c.reply('probe', { id: 'a' })
    assert.deepEqual(sent(), [])
  })

  test('I4: it gets no request if the lease was released during the probe', async () => {
    const { renewAtTwo, context, state, sent, c } = await unreached()
    await renewAtTwo()
    context.retire(state())
    await c.reply('probe', { id: 'c' })
    assert.deepEqual(sent(), [])
  })

  test('it is not even probed for a lease that is being passed to another process', async () => {
    const { renewAtTwo, state } = await unreached()
    state().markDetached()
    assert.deepEqual(await renewAtTwo(), RENEW_TWO)
  })
})

describe('a lease that another process acquired', () => {
  /** Starts a renewal of the token 5, and gives each member's answer to the inspection. */
  async function found(...answers: unknown[]) {
    const quorum = await scriptedQuorum()
    const renewal = quorum.renew()
    assert.deepEqual(quorum.sent(), INSPECT_ALL)
    assert.deepEqual(quorum.a.last('inspect').argument, key)
    for (const [index, answer] of answers.entries()) await quorum.all[index].reply('inspect', answer)
    return { ...quorum, renewal }
  }

  test("the members' tokens are read once, and each member is then asked about its own", async () => {
    const { renewal, renew, sent, a, b } = await found(holding(5n), holding(3n), holding(5n))
    assert.deepEqual(sent(), RENEW_ALL)
    await a.confirm(5n)
    await b.confirm(3n)
    assert.deepEqual(renewal.outcome, renewed(5n))
    renew()
    assert.deepEqual(sent(), RENEW_ALL)
  })

  test('a silent member is awaited for one member timeout', async () => {
    const { advance, sent } = await found(holding(5n), holding(5n))
    await advance(99)
    assert.deepEqual(sent(), [])
    await advance(1)
    assert.deepEqual(sent(), RENEW_TWO)
  })

  test("I19: a token above the lease's does not count, because it is a later grant", async () => {
    const { renewal, sent } = await found(holding(5n), holding(6n), null)
    assert.deepEqual(sent(), ['renew a'])
    assert.equal((await renewal.end()).outcome.kind, 'lost')
  })

  test('the lease is lost if no majority could have it, even with the members that failed', async () => {
    const { renewal, sent } = await found(null, null, failure())
    assert.deepEqual(renewal.outcome, { kind: 'lost', reason: 'missing' })
    assert.deepEqual(sent(), [])
  })

  test('I8: the renewal fails without effect if the answer depends on a member that failed', async () => {
    const { renewal, sent } = await found(holding(5n), null, failure())
    assert.ok(renewal.error instanceof StoreError)
    assert.equal(renewal.error.effect, 'none')
    assert.match(renewal.error.message, /a: held; b: free; c: the request failed/)
    assert.deepEqual(sent(), [])
  })

  test('nothing is remembered about a lease that the members do not confirm', async () => {
    const { renewal, state, a, b } = await found(holding(5n), holding(5n), null)
    await a.deny('taken')
    await b.deny('taken')
    assert.deepEqual(renewal.outcome, { kind: 'lost', reason: 'taken' })
    assert.equal(state(), undefined)
  })

  test('two simultaneous renewals leave one record of the lease, which its release removes', async () => {
    const { renew, context, state, all } = await found()
    const second = renew()
    for (const member of [...all, ...all]) await member.reply('inspect', holding(5n))
    for (const member of [...all, ...all]) await member.confirm()
    assert.deepEqual(second.outcome, renewed(5n))
    context.retire(state())
    assert.equal(state(), undefined)
  })

  test('a member that has no lease is repaired at once', async () => {
    const { sent, a, b } = await found(holding(5n), holding(5n), null)
    await a.confirm()
    await b.confirm()
    assert.deepEqual(sent(), RENEW_AND_REPAIR)
  })

  for (const [what, answer] of [
    ['has a higher token', holding(9n)],
    ['failed', failure()],
  ] as const)
    test(`I19: a member that ${what} may have a grant, so it is released but not repaired at once`, async () => {
      const { sent, context, state, a, b } = await found(holding(5n), holding(5n), answer)
      await a.confirm()
      await b.confirm()
      assert.deepEqual(sent(), RENEW_TWO)
      context.releaseEverywhere(state())
      assert.deepEqual(sent(), ['release a', 'release b', 'release c'])
    })

  test('I22: an acquire request with its owner token that fails does not release it', async () => {
    const { acquire, sent, all } = await found(holding(5n), holding(5n), holding(5n))
    for (const member of all) await member.confirm()
    const retry = acquire()
    sent()
    for (const member of all) await member.fail()
    assert.equal(retry.error.effect, 'unknown')
    assert.deepEqual(sent(), [])
  })
})
