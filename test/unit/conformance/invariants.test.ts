/** The invariants of every store. The memory store must pass their checks, and a store that breaks one must fail. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { memoryStore } from '../../../src/stores/memory.js'
import { checkNames, conformance } from '../../../src/verification/conformance/index.js'
import { collect } from './collect.js'
import { leaseFaults } from './lease-faults.js'
import { otherFaults } from './other-faults.js'
import * as wrong from './wrong-stores.js'

const storeThat = (fault) => [...leaseFaults, ...otherFaults].find(([name]) => name === fault)[2]

/** `broken` has a faulty store for the start of each check's name. The test's title gives the invariant. */
async function assertChecked(t, broken) {
  const [citation] = /^I\d+: /.exec(t.name)
  for (const [start, clients] of Object.entries(broken)) {
    const check = checkNames.find((name) => name.startsWith(start))
    const skip = checkNames.filter((name) => name !== check).map((name) => ({ test: name, reason: 'not the subject' }))
    const { tests, failed } = await collect((server) => () => server.connect(), { skip })
    assert.deepEqual([tests, [...failed]], [[check], []])
    const message = (await collect(clients, { skip })).failed.get(check)
    assert.ok(message?.startsWith(citation), `${check}: ${message}`)
  }
}

test('I3: a store keeps a lease for its TTL and lock delay, after a grant, a retry and a renewal', (t) =>
  assertChecked(t, {
    'expiry: never before': storeThat('frees a lease at half of its TTL'),
    'expiry: the lock delay': wrong.lockDelayIgnored,
    'acquire: asking again with the same owner restores': storeThat('grants a retry without restoring the TTL'),
    'renew: the owner is renewed': storeThat('confirms a renewal without restoring the TTL'),
  }))

test('I5: a renewal needs the fencing token of the grant, and never recreates a lease', (t) =>
  assertChecked(t, {
    'renew: only with the fence': storeThat('renews an owner with any fence'),
    'renew: never re-creates': wrong.renewReCreates,
  }))

test('I6: the fencing tokens of a key increase', (t) =>
  assertChecked(t, { 'fencing: every grant': wrong.fenceRepeats }))

test('I7: only the owner can renew or release a lease', (t) =>
  assertChecked(t, {
    'renew: only for its owner': wrong.noOwnerCheck,
    'release: never frees': wrong.releaseFreesAnothers,
  }))

test('I9: a kept or revoked lease matches no acquire request or renewal', (t) =>
  assertChecked(t, {
    'release: a kept key': wrong.tombstoneIgnored,
    'revoke: plain refuses renewals': storeThat('reports a revocation without enforcing it'),
  }))

test('I10: an unsuccessful attempt does not affect the holder', (t) =>
  assertChecked(t, { 'acquire: a losing attempt': storeThat('lets losers prolong the lease') }))

test('I22: a cancelled request does not remove the grant of its retry', (t) =>
  assertChecked(t, { 'cancellation: an acquire that is cancelled after': wrong.releasesWhenCancelled }))

test("a failure cites its invariant in the stack too, and the test's title is just the check's name", async () => {
  const runs = new Map()
  const open = async () => ({
    ...memoryStore(),
    renew: async ({ fence, ttlMs }) => ({ kind: 'renewed', fence, ttlMs }),
  })
  const { tests } = await conformance({ name: 'x', test: (name, run) => runs.set(name, run), open, async wait() {} })
  assert.deepEqual(
    [...runs.keys()],
    tests.map((name) => `x: ${name}`),
  )
  await assert.rejects(runs.get('x: renew: only with the fence of the grant'), {
    code: 'ERR_ASSERTION',
    stack: /^.*: I5: /,
  })
})
