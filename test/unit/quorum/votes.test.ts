/**
 * How a quorum counts votes: what an attempt does next, what it reports when it loses, and the error for an operation
 * without a majority. A ballot such as `'granted held pending'` lists each member's vote, beginning with the arbiter's.
 */
import assert from 'node:assert/strict'
import { describe, test } from 'node:test'
import { StoreError, StoreUnsafeError } from '../../../src/errors.js'
import { Member } from '../../../src/stores/quorum/member.js'
import { discountGrant, explainDefeat, nextAction, noMajorityError, Votes } from '../../../src/stores/quorum/votes.js'
import { graceAdvice } from '../../../src/stores/shared/grace-advice.js'
import { isDamagedRecord, markDamaged } from '../../../src/util/damaged-record.js'
import { isPermanent, markPermanent } from '../../../src/util/permanent-error.js'
import { shortFormOf, withShortForm } from '../../../src/util/short-form.js'
import { silenceOf } from '../../../src/util/timeout-error.js'

const notReady = (retryAfterMs, extra = {}) => ({ kind: 'not-ready', why: 'restarted', retryAfterMs, ...extra })
const VOTES = {
  granted: { kind: 'granted', fence: 7n, ttlMs: 1000 },
  held: { kind: 'held', queued: false },
  'not-ready': notReady(5),
  failed: { kind: 'failed', error: new StoreError('refused', 'none') },
  pending: null,
  /** The vote is pending, and the member counts as unresponsive. */
  silent: null,
  unasked: undefined,
}
const { granted, held, failed } = VOTES

/** The members are named a, b, c and so on. */
const createMember = (index) => new Member({ name: 'abcde'[index] }, index, {}, () => {})

/** Records a ballot, which is a string of names from `VOTES`, or an array of such names and of votes. */
function cast(ballot) {
  const choices = typeof ballot === 'string' ? ballot.split(' ') : ballot
  const all = choices.map((_, index) => createMember(index))
  const votes = new Votes(all.length)
  for (const member of all) {
    const choice = choices[member.index]
    member.isUnresponsive = choice === 'silent'
    if (choice !== 'unasked') votes.set(member, typeof choice === 'string' ? VOTES[choice] : choice)
  }
  return { all, votes, majority: Math.floor(all.length / 2) + 1 }
}

/** Returns every ballot of `size` members that can be made from `names`. */
const ballotsOf = (names, size) =>
  size === 0 ? [[]] : ballotsOf(names, size - 1).flatMap((ballot) => names.map((name) => [...ballot, name]))
const countOf = (ballot, ...names) => ballot.filter((name) => names.includes(name)).length

/** `arbiter` and `arbiters` are indexes of members. */
function decide(ballot, { arbiter = 0, arbiters, ...state } = {}) {
  const { all, votes, majority } = cast(ballot)
  return nextAction({
    members: { all, majority },
    votes,
    arbiter: all[arbiter],
    arbiters: arbiters?.map((index) => all[index]) ?? all,
    defers: false,
    isTimedOut: false,
    isLateInSplit: false,
    arbiterLease: undefined,
    ...state,
  })
}

function assertAction(action, ballots, state = {}) {
  for (const ballot of ballots) assert.equal(decide(ballot, state), action, `${ballot} ${JSON.stringify(state)}`)
}

/** Returns the outcome of a lost attempt, or the error that it throws. */
function defeat(ballot, { arbiter = 0, wasReleased = false } = {}) {
  const { all, votes, majority } = cast(ballot)
  try {
    return explainDefeat(votes.entries(all), majority, all[arbiter], wasReleased)
  } catch (error) {
    assert.ok(error instanceof StoreError, error)
    return error
  }
}

describe('the tally', () => {
  const totals = (votes) => [votes.requested, votes.pending, votes.granted, votes.count('held'), votes.count('failed')]

  test('each kind of vote is counted separately', () => {
    assert.deepEqual(totals(cast('granted granted pending held unasked').votes), [4, 1, 2, 1, 0])
    assert.deepEqual(totals(cast('failed failed not-ready pending silent').votes), [5, 2, 0, 0, 2])
  })

  test("I18: only a member's latest vote counts, so no member grants twice", () => {
    for (const [first, second] of ballotsOf(['granted', 'held', 'failed', 'pending'], 2)) {
      const { all, votes } = cast([first, 'granted', 'unasked'])
      votes.set(all[0], VOTES[second])
      assert.deepEqual(totals(votes), totals(cast([second, 'granted', 'unasked']).votes), `${first}, then ${second}`)
    }
  })

  test('a vote is expected only if it is pending at a healthy member', () => {
    const { all, votes } = cast('pending silent granted unasked pending')
    assert.equal(votes.countExpected(all), 2)
    all[4].server = { partial: true }
    assert.equal(votes.countExpected(all), 1)
  })

  test('the entries leave out the members that were not asked', () => {
    const { all, votes } = cast('pending unasked granted')
    assert.deepEqual(votes.entries(all), [
      [all[0], null],
      [all[2], granted],
    ])
  })

  test("I18: an excluded member's grant becomes a failure with an unknown effect, and its other votes stand", () => {
    const { kind, error } = discountGrant(granted, 'its clock is wrong')
    assert.deepEqual([kind, error.message, error.effect], ['failed', 'its clock is wrong', 'unknown'])
    for (const vote of [held, failed]) assert.equal(discountGrant(vote, 'its clock is wrong'), vote)
  })
})

describe('a waiter that has asked only the arbiter', () => {
  test('it waits briefly for the vote', () => assertAction('wait-briefly', ['pending unasked unasked']))

  test('it asks the others if the arbiter grants or cannot vote', () => {
    for (const vote of ['granted', 'failed', 'not-ready', 'silent'])
      assertAction('request-remaining', [`${vote} unasked unasked`])
  })

  test("a refusal is final, unless the arbiter's lease is being checked or is stale", () => {
    const refused = ['held unasked unasked']
    assertAction('lose', refused)
    assertAction('lose', refused, { arbiterLease: 'live' })
    assertAction('wait', refused, { arbiterLease: 'checking' })
    assertAction('request-remaining', refused, { arbiterLease: 'stale' })
  })
})

describe('a majority of grants', () => {
  test('I18: no attempt can commit without one, in any state', () => {
    const states = [{}, { defers: true }, { isTimedOut: true }, { defers: true, arbiterLease: 'stale' }]
    const ballots = [...ballotsOf(Object.keys(VOTES), 3), ...ballotsOf(['granted', 'held', 'pending'], 4)]
    for (const ballot of ballots.filter((each) => 2 * countOf(each, 'granted') <= each.length))
      for (const state of states) assert.doesNotMatch(decide(ballot, state), /commit|arbiter/, ballot.join(' '))
  })

  test('an attempt that does not defer commits at once, whatever the arbiter says', () => {
    const ballots = ['granted granted pending', 'pending granted granted', 'held granted granted']
    assertAction('commit', ballots)
    assertAction('commit', ballots, { isTimedOut: true })
  })

  test("an attempt that defers waits for the arbiter's vote, unless the arbiter cannot vote", () => {
    assertAction('wait-for-arbiter', ['pending granted granted'], { defers: true })
    for (const vote of ['granted', 'failed', 'not-ready', 'silent'])
      assertAction('commit', [`${vote} granted granted`], { defers: true })
  })

  test("if the arbiter refuses, an attempt that defers commits only if the arbiter's lease proves stale", () => {
    const refused = ['held granted granted']
    assertAction('inspect-arbiter', refused, { defers: true })
    assertAction('wait', refused, { defers: true, arbiterLease: 'checking' })
    assertAction('commit', refused, { defers: true, arbiterLease: 'stale' })
    assertAction('lose', refused, { defers: true, arbiterLease: 'live' })
    assertAction('lose', refused, { defers: true, arbiterLease: 'checking', isTimedOut: true })
  })
})

describe('fewer grants and refusals than a majority', () => {
  test('the attempt waits while pending votes could complete one', () => {
    assertAction('wait', ['pending pending pending', 'granted failed silent', 'held not-ready pending'])
    assertAction('wait', ['granted not-ready not-ready pending pending', 'held not-ready not-ready pending pending'])
  })

  test('it loses when every member has answered, or when the member timeout has passed', () => {
    assertAction('lose', ['granted failed failed', 'failed failed failed'])
    assertAction('lose', ['granted pending pending', 'granted held pending'], { isTimedOut: true })
  })

  test('once it cannot win, it waits only until a majority has replied, to tell an outage from a restart', () => {
    assertAction('wait', ['failed failed pending', 'not-ready failed pending'])
    assertAction('lose', ['not-ready not-ready pending', 'granted not-ready not-ready failed pending'])
  })
})

describe('a majority of grants and refusals together', () => {
  test('an attempt that has a vote resolves the split', () => {
    assertAction('resolve-split', ['granted held held', 'granted held pending', 'held granted failed'])
    assertAction('resolve-split', ['granted held held', 'failed granted held'], { defers: true })
  })

  test('an attempt without a vote loses, unless a possible arbiter may still give it one', () => {
    assertAction('lose', ['failed held held', 'silent held held'])
    assertAction('wait-briefly', ['pending held held', 'held pending held'])
    assertAction('lose', ['held pending held'], { arbiters: [0, 2] })
  })

  test('an attempt that defers gives way to the arbiter, unless pending votes could give it a majority', () => {
    assertAction('lose', ['held granted held', 'held granted silent', 'held held pending'], { defers: true })
    assertAction('wait-briefly', ['held granted pending'], { defers: true })
    assertAction('resolve-split', ['held granted held'], { defers: true, arbiterLease: 'stale' })
  })

  test('any other attempt gives way only if the arbiter and all of its deputies refuse', () => {
    assertAction('lose', ['held held granted', 'held held pending', 'held held held granted granted'])
    assertAction('resolve-split', [
      'held granted held',
      'held held granted held held',
      'held pending held held granted',
    ])
  })

  test('the deputies follow the arbiter in the order of the arbiters, which wraps around', () => {
    assertAction('lose', ['held granted held'], { arbiter: 2 })
    assertAction('resolve-split', ['granted held held'], { arbiter: 2 })
    assertAction('lose', ['held granted held'], { arbiters: [0, 2, 1] })
  })

  test('the arbiter and its deputies must be a majority, which they are not among an even number of members', () => {
    assertAction('resolve-split', ['held held granted granted'])
    assertAction('lose', ['held held held granted'])
  })

  test('it stays if rivals may have another arbiter, or may already have given way to it', () => {
    assertAction('resolve-split', ['held held granted'], { arbiters: [0, 1] })
    assertAction('resolve-split', ['held held granted'], { isLateInSplit: true })
  })
})

describe('the outcome of a defeat', () => {
  test('I18: the key is reported as held only if one member refused and a majority granted or refused', () => {
    for (const ballot of ballotsOf(['granted', 'held', 'not-ready', 'failed', 'pending'], 3)) {
      const isHeld = ballot.includes('held') && countOf(ballot, 'granted', 'held') >= 2
      assert.equal(defeat(ballot).kind === 'held', isHeld, ballot.join(' '))
    }
  })

  test("a waiter that has asked only the arbiter accepts the arbiter's refusal", () => {
    assert.deepEqual(defeat('held unasked unasked'), { kind: 'held', queued: false })
  })

  test('the holder and the retry time come from the arbiter, or else from the first member that refused', () => {
    const heldBy = (holder, retryAfterMs) => ({ kind: 'held', queued: false, holder, retryAfterMs })
    const [first, second] = [heldBy('first', 10), heldBy('second', 0)]
    assert.deepEqual(defeat([first, { ...second, queued: true }, 'granted'], { arbiter: 1 }), second)
    for (const vote of ['granted', 'pending', 'unasked']) assert.deepEqual(defeat([vote, first, second]), first)
  })

  test('the store is not ready if members that are not ready or not awaited could complete a majority', () => {
    for (const ballot of ['granted not-ready failed', 'held not-ready failed', 'not-ready failed pending'])
      assert.equal(defeat(ballot).kind, 'not-ready', ballot)
    for (const ballot of ['not-ready failed failed', 'not-ready failed silent', 'granted failed pending'])
      assert.ok(defeat(ballot) instanceof StoreError, ballot)
  })

  test('the retry is due when just enough members expect to be ready', () => {
    const [soon, later, last] = [notReady(9), notReady(80), notReady(700)]
    assert.equal(defeat([last, soon, later]).retryAfterMs, 80)
    assert.equal(defeat([last, 'granted', later]).retryAfterMs, 80)
    assert.equal(defeat([last, 'granted', 'granted']).retryAfterMs, 700)
    assert.equal(defeat([last, soon, 'pending', 'failed', 'failed']).retryAfterMs, 700)
  })

  test('the explanation lists only the members that cannot vote', () => {
    assert.deepEqual(defeat('not-ready granted pending silent failed'), {
      kind: 'not-ready',
      why: 'too few members are ready (3 of 5 are needed): a: not ready: restarted; d: no response; e: refused',
      retryAfterMs: 5,
    })
    assert.match(defeat('held not-ready not-ready').why, /needed\): b and c: not ready: restarted$/)
  })

  test('a restart grace period at any member is marked, and its advice is given once', () => {
    const inGrace = notReady(5, { restartGrace: true, cause: 'restarted', why: 'restarted. Any advice at all' })
    const { restartGrace, cause, why } = defeat([inGrace, inGrace, 'not-ready'])
    assert.equal(restartGrace, true)
    assert.equal(cause, 'too few members are ready (2 of 3 are needed): a and b and c: not ready: restarted')
    assert.ok(why.endsWith(`a and b and c: not ready: restarted. ${graceAdvice(undefined, "each member's URL")}`), why)
  })

  test('a call waits out a precaution only if a majority is ready afterwards', () => {
    const promoted = notReady(5, { waitOut: true })
    assert.equal(defeat([promoted, 'granted', 'failed']).waitOut, true)
    assert.equal(defeat([promoted, promoted, 'not-ready']).waitOut, true)
    assert.equal(defeat([promoted, 'pending', 'failed']).waitOut, true)
    assert.equal(defeat([promoted, 'not-ready', 'not-ready']).waitOut, undefined)
    assert.equal(defeat(['not-ready', 'granted', 'pending']).waitOut, undefined)
  })

  test('any other defeat is an error that says what each member did', () => {
    const first = defeat(['granted', { ...held, holder: 'rival' }, 'failed', 'pending', 'silent'])
    assert.equal(
      first.message,
      'no majority (3 of 5 are needed): a: granted, then released; b: held by rival; c: refused; ' +
        'd: response still pending; e: no response',
    )
    assert.match(defeat('held failed failed').message, /: a: held; b and c: refused$/)
  })

  test('only an unresponsive member makes that error a timeout', () => {
    assert.equal(silenceOf(defeat('failed failed silent')), 'unexplained')
    assert.equal(silenceOf(defeat('failed failed pending')), undefined)
  })

  test('I18: a defeat despite a majority of grants is an error too', () => {
    assert.match(defeat('granted granted failed').message, /^no majority in time \(2 of 3/)
  })

  test('I4: the error says so if the attempt has released its token', () => {
    assert.equal(defeat('granted failed failed', { wasReleased: true }).effect, 'released')
    assert.equal(defeat('failed failed failed').effect, 'none')
  })

  test('I8: without a release, the effect is unknown if a member has granted or may still do so', () => {
    for (const ballot of ['granted failed failed', 'pending failed failed'])
      assert.equal(defeat(ballot).effect, 'unknown', ballot)
  })
})

describe('the error for an operation without a majority', () => {
  const errorFor = (results, effect, majority = 2) =>
    noMajorityError(
      results.map((result, index) => [createMember(index), result]),
      majority,
      effect,
    )
  const refused = new StoreError('refused', 'none')
  const unsafe = new StoreUnsafeError('eviction is on')
  const permanent = markPermanent(new StoreUnsafeError('eviction is on'))
  const damaged = markDamaged(new StoreError('the record is damaged', 'none'))

  test('members with the same result are listed together, and each is named once', () => {
    const named = new StoreError('c: refused', 'none')
    const { message, errors } = errorFor([refused, 'renewed', named])
    assert.equal(message, 'no majority (2 of 3 are needed): a and c: refused; b: renewed')
    assert.deepEqual(
      errors.map((error) => [error.message, error.cause]),
      [
        ['a: refused', refused],
        ['b: renewed', undefined],
        ['c: refused', named],
      ],
    )
  })

  test("I8: the effect is unknown if a member's request may have been executed, unless an effect is given", () => {
    assert.equal(errorFor([refused, refused, 'held']).effect, 'none')
    for (const error of [new StoreError('reset', 'unknown'), new TypeError('a bug')]) {
      assert.equal(errorFor([refused, error, 'held']).effect, 'unknown')
      assert.equal(errorFor([refused, error, 'held'], 'released').effect, 'released')
    }
  })

  test('the store is unsafe only if the unsafe members alone prevent a majority', () => {
    assert.ok(errorFor([unsafe, unsafe, refused]) instanceof StoreUnsafeError)
    assert.ok(errorFor([permanent, refused, refused]) instanceof StoreError)
  })

  test('that is permanent only if the permanently unsafe members alone prevent a majority', () => {
    const [lasting, passing] = [errorFor([permanent, permanent, refused]), errorFor([permanent, unsafe, refused])]
    assert.ok(lasting instanceof StoreUnsafeError && passing instanceof StoreUnsafeError)
    assert.deepEqual([isPermanent(lasting), isPermanent(passing)], [true, false])
  })

  test('a record is damaged only if the damaged copies alone prevent a majority', () => {
    const error = errorFor([damaged, damaged, refused])
    assert.deepEqual([isDamagedRecord(error), error.effect, error.errors.length], [true, 'unknown', 3])
    assert.equal(errorFor([damaged, damaged, refused], 'none').effect, 'none')
    assert.equal(isDamagedRecord(errorFor([damaged, refused, refused])), false)
  })

  test('if fewer members than a majority were asked, one unsafe member is enough, but it takes one', () => {
    assert.ok(errorFor([unsafe]) instanceof StoreUnsafeError)
    assert.ok(errorFor([refused]) instanceof StoreError)
  })

  test("the error has a short form if any member's error has one", () => {
    const brief = withShortForm(new StoreError('denied, and much advice', 'none'), {
      message: 'denied',
      cause: 'grants',
    })
    for (const other of [refused, unsafe, permanent]) {
      assert.deepEqual(shortFormOf(errorFor([other, other, brief])), {
        message: `no majority (2 of 3 are needed): a and b: ${other.message}; c: denied`,
        cause: 'grants',
      })
      assert.equal(shortFormOf(errorFor([other, other, other])), undefined)
    }
  })
})
