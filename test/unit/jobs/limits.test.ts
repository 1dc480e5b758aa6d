/** Many schedules in one process: the limit on starts, and `maxRunningJobs`. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { explain } from '../../../src/display/job-reasons.js'
import { StartQueue } from '../../../src/jobs/schedule/start-queue.js'
import { createFleet, DAY, HOUR, MINUTE, SECOND } from '../../support/simulation/fleet.js'

const DUE = Date.parse('2030-01-01T02:00Z')
const NIGHTLY = { cron: '0 2 * * *' }
const newFleet = (options?) => createFleet('2030-01-01T01:59:50Z', options)
const keys = (count: number) => Array.from({ length: count }, (_, n) => `job ${n}`)
const started = (fleet) => fleet.starts.map(({ key }) => key)
const lasting = (ms: number) => (_lease, _run, self) => self.sleep(ms)

test('a stall as 500 schedules start costs only the starts in progress', async () => {
  const fleet = newFleet()
  const replica = fleet.replica()
  const work = () => fleet.starts.length === 1 && replica.clock.pause(12 * SECOND)
  for (const key of keys(500)) replica.schedule(NIGHTLY, work, key)
  await fleet.until(DUE + MINUTE)
  assert.ok(fleet.starts.length >= 500 - 32, `${fleet.starts.length} ran`)
  assert.equal(new Set(started(fleet)).size, fleet.starts.length)
})

test('the limit on starts neither counts running jobs nor makes a short window close', async () => {
  for (const catchUpMs of [SECOND, HOUR]) {
    const fleet = newFleet({ roundTripMs: 150 })
    const replica = fleet.replica()
    for (const key of keys(100)) replica.schedule({ ...NIGHTLY, catchUpMs }, lasting(HOUR), key)
    await fleet.until(DUE + 5 * SECOND)
    assert.equal(fleet.starts.length, 100)
    assert.deepEqual(fleet.warnings, [])
  }
})

test('the earliest deadline goes first, a waiting job holds no key, and a miss names the limit', async () => {
  const fleet = newFleet()
  const replica = fleet.replica({ maxRunningJobs: 1 })
  const alerts = []
  const onAlert = ({ key, outcome, summary }) => alerts.push([key, outcome, summary])
  for (const [key, seconds] of Object.entries({ last: 900, missed: 8, second: 90, first: 5 }))
    replica.schedule({ ...NIGHTLY, catchUpMs: seconds * SECOND, onAlert }, lasting(MINUTE), key)
  await fleet.until(DUE + 3 * SECOND)
  assert.deepEqual(replica.leases.heldKeys(), ['first'])
  await fleet.until(DUE + 4 * MINUTE)
  assert.deepEqual(started(fleet), ['first', 'second', 'last'])
  assert.deepEqual(alerts, [['missed', 'missed', 'limit on running jobs: 1']])
  assert.match(explain(await fleet.history('missed'), fleet.now()), /limit of 1 on running jobs \(--max-running/)
})

test('a trigger waits for the limit, and a stopped schedule gives up its place', async () => {
  const fleet = newFleet()
  const replica = fleet.replica({ maxRunningJobs: 1 })
  replica.schedule(NIGHTLY, lasting(MINUTE), 'a')
  const waiting = replica.schedule({ ...NIGHTLY, catchUpMs: HOUR + SECOND }, lasting(MINUTE), 'b')
  replica.schedule({ cron: '0 9 * * *' }, undefined, 'c')
  await fleet.until(DUE + SECOND)
  await fleet.env.runUntil(Promise.all([waiting.stop(), replica.leases.triggerJob('c')]))
  await fleet.until(DUE + 50 * SECOND)
  assert.deepEqual(started(fleet), ['a'])
  await fleet.until(DUE + 70 * SECOND)
  assert.deepEqual(started(fleet), ['a', 'c'])
  assert.deepEqual(fleet.warnings, [])
})

test('a limit that lets eight of ten jobs run does not starve the same two every night', async () => {
  const fleet = newFleet()
  for (let night = 0; night < 7; night++) {
    const replica = fleet.replica({ maxRunningJobs: 1 })
    for (const key of keys(10)) replica.schedule(NIGHTLY, lasting(8 * MINUTE), key)
    await fleet.until(DUE + night * DAY + 2 * HOUR)
    await fleet.env.runUntil(replica.leases.close())
    await fleet.until(DUE + (night + 1) * DAY - MINUTE)
  }
  assert.equal(fleet.starts.length, 7 * 8)
  assert.deepEqual([...new Set(started(fleet))].sort(), keys(10))
})

test('at 60 ms, three replicas share 400 jobs, and seldom take the key of one that has run', async () => {
  const fleet = newFleet()
  const replicas = [1, 2, 3].map(() => fleet.replica())
  for (const replica of replicas) for (const key of keys(400)) replica.schedule({ cron: '* * * * *' }, undefined, key)
  let tries = 0
  fleet.intercept = ({ method, name }) => void (method === 'acquire' && !name.includes('#') && tries++)
  await fleet.until(DUE + 10 * SECOND)
  assert.equal(new Set(started(fleet)).size, 400)
  assert.equal(fleet.starts.length, 400)
  for (const { name } of replicas) assert.ok(fleet.starts.filter(({ replica }) => replica === name).length > 100, name)
  assert.ok(tries < 2 * 400, `${tries} tries`)
  assert.deepEqual(fleet.warnings, [])
})

test('admitting a start does not examine every waiting schedule', () => {
  const queue = new StartQueue(newFleet().env)
  const woken = []
  let reads = 0
  const starters = keys(2_000).map(() => ({
    wake() {
      woken.push(this)
    },
  }))
  const deadlineOf = (starter) => DUE + HOUR - starters.indexOf(starter)
  for (const starter of starters) {
    const request = { isPoll: false }
    Object.defineProperty(request, 'deadline', { get: () => ++reads && deadlineOf(starter) })
    queue.enter(starter, request)
  }
  for (const starter of starters.slice(0, 32)) queue.leave(starter)
  for (const starter of woken) queue.leave(starter)
  assert.deepEqual(woken.map(deadlineOf), starters.slice(32).map(deadlineOf).reverse())
  assert.ok(reads < 5 * starters.length, `${reads} reads`)
})

test('polls for jobs that run elsewhere do not keep a later deadline from the only place', async () => {
  const fleet = newFleet({ roundTripMs: 200 })
  const [busy, limited] = [fleet.replica({ skewMs: SECOND }), fleet.replica({ maxRunningJobs: 1 })]
  for (const key of keys(20))
    for (const each of [busy, limited]) each.schedule({ ...NIGHTLY, retries: 1 }, lasting(HOUR), key)
  limited.schedule({ ...NIGHTLY, catchUpMs: 5 * HOUR }, undefined, 'own')
  await fleet.until(DUE + 15 * SECOND)
  assert.equal(started(fleet).at(-1), 'own')
})

test('with random limits and failures, no replica exceeds its limit and every job succeeds once', async () => {
  for (let seed = 1; seed <= 8; seed++) {
    const fleet = newFleet({ seed: `limits ${seed}` })
    const upTo = (max: number) => 1 + Math.floor(fleet.env.random.next() * max)
    const [succeeded, problems] = [[], []]
    for (let replicas = upTo(3); replicas > 0; replicas--) {
      const maxRunningJobs = upTo(3)
      const replica = fleet.replica({ maxRunningJobs })
      let running = 0
      const work = async ({ key }, { attempt }) => {
        if (++running > maxRunningJobs) problems.push(`${running} at once`)
        await replica.sleep(upTo(5 * SECOND))
        running--
        if (attempt === 1 && upTo(3) === 1) throw new Error('the first attempt fails')
        succeeded.push(key)
      }
      const onAlert = (alert) => problems.push(alert)
      for (const key of keys(10)) replica.schedule({ ...NIGHTLY, retries: 1, onError() {}, onAlert }, work, key)
    }
    await fleet.until(DUE + 3 * MINUTE)
    assert.deepEqual([succeeded.sort(), problems], [keys(10), []], `seed ${seed}`)
    assert.deepEqual(fleet.warnings, [])
  }
})

test('maxRunningJobs is a positive integer or Infinity, and belongs to the Leases', () => {
  const fleet = newFleet()
  for (const maxRunningJobs of [0, 1.5, '2']) assert.throws(() => fleet.replica({ maxRunningJobs }), /maxRunningJobs/)
  const replica = fleet.replica({ maxRunningJobs: Number.POSITIVE_INFINITY })
  assert.throws(() => replica.schedule({ ...NIGHTLY, maxRunningJobs: 1 }), /pass it to connect\(\) or createLeases/)
})

test('a trigger that expires behind the limit is reported without onAlert, unless it ran elsewhere', async () => {
  for (const hasOther of [false, true]) {
    const fleet = newFleet()
    const replica = fleet.replica({ maxRunningJobs: 1, ttlMs: MINUTE })
    replica.schedule(NIGHTLY, lasting(2 * HOUR), 'long')
    for (const each of hasOther ? [replica, fleet.replica()] : [replica]) each.schedule({ cron: '0 9 * * *' })
    await fleet.until(DUE + SECOND)
    await fleet.env.runUntil(replica.leases.triggerJob('job'))
    await fleet.until(DUE + 90 * MINUTE)
    assert.deepEqual(await fleet.outcomes(), [hasOther ? 'succeeded' : 'missed'])
    assert.deepEqual(fleet.warnings, hasOther ? [] : ['HOLDFAST_TRIGGER_EXPIRED'])
  }
})
