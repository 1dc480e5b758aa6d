/** `holdfast_job_last_run_failed` for `once()`, in virtual time at a round trip of 60 ms. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { StoreError } from '../../../src/index.js'
import { createFleet, DAY, MINUTE, SECOND } from '../../support/simulation/fleet.js'
import { callTo, holdBack } from '../../support/simulation/held-calls.js'
import { gaugeOf, minByKey } from '../../support/simulation/job-gauge.js'

const fail = () => assert.fail('the job failed')
const succeed = () => {}

function setUp() {
  const fleet = createFleet('2030-01-01T02:00Z')
  const [a, b] = [1, 2].map(() => fleet.replica({ ttlMs: MINUTE, callTimeoutMs: 10 * SECOND }))
  const call = (replica, end = succeed) =>
    replica.leases
      .once('job', { everyMs: DAY, overdueAfterMs: 2 * DAY }, () => replica.sleep(3 * SECOND).then(end))
      .catch(() => {})
  /** Resolves with the gauges of both replicas soon after the next day's run. */
  const night = async (runner, end, skipper) => {
    await fleet.env.advance(DAY)
    void call(runner, end)
    await fleet.env.advance(SECOND)
    assert.equal((await fleet.env.runUntil(call(skipper))).reason, 'held')
    await fleet.env.advance(10 * SECOND)
    return [gaugeOf(a), gaugeOf(b)]
  }
  return { fleet, a, b, call, night }
}

test('a replica that skips withdraws its 0 but not its 1, and any success ends the alert', async () => {
  const { a, b, night } = setUp()
  assert.deepEqual(await night(a, fail, b), [1, undefined])
  assert.deepEqual(await night(b, succeed, a), [1, 0])
  assert.deepEqual(await night(a, fail, b), [1, undefined])
  assert.deepEqual(await night(a, succeed, b), [0, 1])
  assert.deepEqual(await night(b, fail, a), [undefined, 1])
})

test('a held key does not bring the alert back once the slot has succeeded', async () => {
  const { fleet, a, b, call, night } = setUp()
  await night(b, fail, a)
  await fleet.env.advance(DAY)
  await fleet.env.runUntil(call(a))
  await fleet.env.runUntil(b.leases.acquire('job'))
  assert.equal((await fleet.env.runUntil(call(a))).reason, 'held')
  assert.deepEqual([gaugeOf(a), gaugeOf(b)], [0, 1])
})

test('a process whose calls overlap reports how its run ended', async () => {
  const { a, night } = setUp()
  for (const end of [succeed, fail, fail, succeed]) assert.equal((await night(a, end, a))[0], +(end === fail))
})

test('an overlapping call that ends after the run does not withdraw its 0', async () => {
  const { fleet, a, call, night } = setUp()
  await night(a, fail, a)
  await fleet.env.advance(DAY)
  const run = call(a)
  await fleet.env.advance(SECOND)
  const skipped = call(a)
  const deliver = await holdBack(fleet, callTo('peekRecord', 'job#holdfast-history'))
  await fleet.env.runUntil(run)
  deliver()
  assert.deepEqual([(await fleet.env.runUntil(skipped)).reason, gaugeOf(a)], ['held', 0])
})

test('a runner that dies leaves no 0 behind, and does not take an earlier failure with it', async () => {
  for (const earlier of [succeed, fail]) {
    const { fleet, a, b, call, night } = setUp()
    await night(b, earlier, a)
    await night(a, a.kill, b)
    assert.equal(minByKey([a, b]), earlier === fail ? 1 : undefined)
    await fleet.env.advance(SECOND)
    const sent = b.sent
    await fleet.env.advance(DAY)
    assert.equal(b.sent, sent, 'nothing polls')
    const run = call(b)
    await fleet.env.advance(SECOND)
    assert.equal(minByKey([a, b]), 1)
    await fleet.env.runUntil(run)
    assert.equal(minByKey([a, b]), 0)
  }
})

test('a pause that has ended leaves no 0 on a replica that skips', async () => {
  const { fleet, a, b, call, night } = setUp()
  await night(a, succeed, b)
  await fleet.env.advance(DAY)
  await fleet.env.runUntil(a.leases.pauseJob('job'))
  assert.deepEqual([(await fleet.env.runUntil(call(b))).reason, gaugeOf(b)], ['paused', 0])
  await fleet.env.runUntil(a.leases.resumeJob('job'))
  assert.deepEqual(await night(a, fail, b), [1, undefined])
})

test('the runner reports a failure that the store refuses to record', async () => {
  const { fleet, a, b, night } = setUp()
  const failWithStore = () => {
    fleet.intercept = () => Promise.reject(new StoreError('connection refused', 'none'))
    fail()
  }
  assert.deepEqual(await night(a, failWithStore, b), [1, undefined])
})

test('a replica that is not called again hides no failure, and its scrapes send nothing', async () => {
  const { fleet, a, b, call } = setUp()
  await fleet.env.runUntil(call(a))
  await fleet.env.advance(30 * SECOND)
  assert.equal(gaugeOf(a), 0)
  const sent = a.sent
  await fleet.env.advance(DAY)
  await fleet.env.runUntil(call(b, fail))
  assert.deepEqual([gaugeOf(a), minByKey([a, b])], [undefined, 1])
  await fleet.env.advance(MINUTE)
  assert.equal(a.sent, sent)
})

test("a replica that is not called again reads once a minute until it sees another's success", async () => {
  const { fleet, a, b, call } = setUp()
  const scrapeFor = async (minutes) => {
    const [values, sent] = [[], b.sent]
    for (let n = 0; n < 4 * minutes; n++, await fleet.env.advance(15 * SECOND)) values.push(minByKey([a, b]))
    return { values, reads: b.sent - sent }
  }
  await fleet.env.runUntil(call(b, fail))
  await fleet.env.advance(DAY)
  const failing = await scrapeFor(10)
  assert.ok(failing.values.every((value) => value === 1) && failing.reads <= 10)
  await fleet.env.runUntil(call(a))
  const repaired = await scrapeFor(10)
  assert.deepEqual([repaired.values.includes(1), repaired.reads], [false, 1])
})
