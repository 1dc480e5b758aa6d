/** Many schedules that are declared at once, in virtual time at a round trip of 60 ms. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { sleep } from '../../../src/index.js'
import { slowTest } from '../../support/host/sample.js'
import { createFleet, MINUTE, SECOND } from '../../support/simulation/fleet.js'
import { gaugesOf } from '../../support/simulation/job-gauge.js'

const DUE = Date.parse('2030-01-01T02:00Z')
const NIGHTLY = { cron: '0 2 * * *' }
const keys = (count: number, prefix = 'job') => Array.from({ length: count }, (_, n) => `${prefix} ${n}`)
const never = () => new Promise(() => {})

/** Makes the store answer one call at a time. Returns the names of the histories that it has written. */
function answerEvery(fleet, ms: number): Set<string> {
  const written = new Set<string>()
  let freeAt = 0
  fleet.intercept = async ({ method, name }) => {
    freeAt = Math.max(freeAt, fleet.now()) + ms
    await sleep(fleet.env.clock, freeAt - fleet.now())
    if (method === 'writeRecord' && name.endsWith('#holdfast-history')) written.add(name)
  }
  return written
}

slowTest('three replicas declare 2,200 jobs on a busy store within 30 s, and get no warning', async (t) => {
  const fleet = createFleet('2030-01-01T01:30Z', { roundTripMs: 2 })
  const written = answerEvery(fleet, 1)
  const [from, replicas] = [fleet.now(), [fleet.replica(), fleet.replica(), fleet.replica()]]
  for (const replica of replicas) for (const key of keys(2_200)) replica.schedule(NIGHTLY, undefined, key)
  const sent = () => replicas.reduce((sum, replica) => sum + replica.sent, 0)
  for (let before = -100; written.size < 2_200 || sent() > before + 50; await fleet.env.advance(SECOND)) before = sent()
  const seconds = (fleet.now() - from) / SECOND - 1
  t.diagnostic(`${seconds} s, ${sent()} calls, ${fleet.warnings.length} warnings`)
  assert.deepEqual(fleet.warnings, [])
  assert.ok(seconds <= 30, `${seconds} s`)
})

test('with metrics, 2,200 jobs register within 30 s, and the reads do not hold up a due run', async (t) => {
  const fleet = createFleet('2030-01-01T01:59:30Z', { roundTripMs: 2 })
  const written = answerEvery(fleet, 1)
  const replicas = [fleet.replica(), fleet.replica(), fleet.replica()]
  const values = () => replicas.reduce((sum, replica) => sum + gaugesOf(replica).size, 0)
  assert.equal(values(), 0)
  for (const replica of replicas)
    for (const key of keys(2_200)) replica.schedule(key === 'job 0' ? NIGHTLY : { cron: '0 9 * * *' }, undefined, key)
  await fleet.until(DUE)
  assert.equal(written.size, 2_200)
  assert.ok(values() < 6_600, 'the reads are still in progress')
  await fleet.env.advance(SECOND)
  assert.equal(fleet.starts.length, 1)
  t.diagnostic(`started after ${fleet.starts[0].at - DUE} ms`)
  await fleet.env.advance(15 * SECOND)
  assert.deepEqual([values(), fleet.warnings], [6_600, []])
})

test('a new replica reads each history once, and does not try a time that has run', async () => {
  const fleet = createFleet('2030-01-01T01:59Z')
  const first = fleet.replica()
  for (const key of keys(200)) first.schedule(NIGHTLY, undefined, key)
  await fleet.until(DUE + MINUTE)
  const [second, calls] = [fleet.replica(), []]
  fleet.intercept = ({ method, name, replica }) =>
    void (replica === second && /^job \d+(#holdfast-history)?$/.test(name) && calls.push(method))
  for (const key of keys(200)) second.schedule(NIGHTLY, undefined, key)
  await fleet.env.advance(2 * SECOND)
  assert.deepEqual([calls, fleet.starts.length], [Array(200).fill('peekRecord'), 200])
})

for (const outage of ['refuses', 'is silent'])
  test(`replicas that start while the store ${outage} catch up and alert once it is back`, async () => {
    const fleet = createFleet('2030-01-01T01:50Z')
    const alerts = new Set()
    const declare = (replica) => {
      for (const key of keys(200)) replica.schedule(NIGHTLY, undefined, key)
      const options = {
        ...NIGHTLY,
        catchUpMs: MINUTE,
        onAlert: ({ key, unconfirmed }) => unconfirmed || alerts.add(key),
      }
      for (const key of keys(100, 'urgent')) replica.schedule(options, undefined, key)
      return replica
    }
    const first = declare(fleet.replica())
    await fleet.env.advance(MINUTE)
    void first.kill()
    await fleet.until(DUE + 5 * MINUTE)
    if (outage === 'refuses') fleet.store = 'down'
    else fleet.intercept = never
    // Only its stay limits how long a call that gets no reply keeps its place.
    declare(fleet.replica({ ttlMs: 10 * MINUTE, callTimeoutMs: MINUTE }))
    await fleet.env.advance(SECOND)
    Object.assign(fleet, { store: 'up', intercept() {} })
    await fleet.env.advance(20 * SECOND)
    assert.ok(fleet.starts.length + alerts.size >= 300 - 128, `${fleet.starts.length} ran, ${alerts.size} alerted`)
    await fleet.env.advance(2 * MINUTE)
    assert.deepEqual([fleet.starts.length, alerts.size], [200, 100])
  })

test('jobs whose histories never answer do not keep the others from starting or recording a miss', async () => {
  const fleet = createFleet('2030-01-01T01:58Z')
  fleet.intercept = ({ name }) => (name.startsWith('stuck') ? never() : undefined)
  const replica = fleet.replica()
  for (const key of keys(1_500, 'stuck')) replica.schedule({ cron: '0 9 * * *' }, undefined, key)
  await fleet.env.advance(MINUTE)
  for (const key of keys(10, 'held')) await fleet.env.runUntil(fleet.replica().leases.acquire(key))
  for (const key of [...keys(10, 'held'), ...keys(10)])
    replica.schedule({ ...NIGHTLY, catchUpMs: 10 * SECOND }, undefined, key)
  await fleet.until(DUE + 20 * SECOND)
  const count = (outcome: string) => fleet.events.filter((event) => event.outcome === outcome).length
  assert.deepEqual([count('succeeded'), count('missed')], [10, 10])
})

test('while the store is silent, no alert waits for the updates of other jobs', async () => {
  const fleet = createFleet('2030-01-01T01:59Z')
  const [replica, alerts] = [fleet.replica(), []]
  const options = { ...NIGHTLY, catchUpMs: 10 * SECOND, onAlert: ({ key }) => alerts.push(key) }
  for (const key of keys(600)) replica.schedule(options, undefined, key)
  await fleet.until(DUE - 5 * SECOND)
  fleet.intercept = never
  await fleet.until(DUE + 30 * SECOND)
  assert.equal(new Set(alerts).size, 600)
})

test('the replicas that watch 1,000 runs for a crash leave a busy store to their renewals', async () => {
  const fleet = createFleet('2030-01-01T01:59Z', { roundTripMs: 2 })
  for (const replica of [fleet.replica(), fleet.replica(), fleet.replica()]) {
    for (const key of keys(1_000)) replica.schedule(NIGHTLY, () => replica.sleep(40 * SECOND), key)
    await fleet.env.advance(10 * SECOND)
  }
  answerEvery(fleet, 2)
  await fleet.until(DUE + 2 * MINUTE)
  assert.equal(fleet.events.filter(({ outcome }) => outcome === 'succeeded').length, 1_000)
})

test('stop() does not wait for the turn of its schedule', async () => {
  const fleet = createFleet('2030-01-01T01:30Z')
  const written = answerEvery(fleet, 5)
  const replica = fleet.replica()
  const jobs = keys(300).map((key) => replica.schedule(NIGHTLY, undefined, key))
  await fleet.env.advance(100)
  await fleet.env.runUntil(jobs.at(-1).stop())
  assert.equal(written.size, 0)
  await fleet.env.advance(30 * SECOND)
  assert.equal(written.size, 299)
})
