/** A schedule reduces an old planned time to a number, and that is enough. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { Calendar } from '../../../src/jobs/schedule/calendar.js'
import { RecentTimes } from '../../../src/jobs/schedule/recent-times.js'
import { ZoneTwins } from '../../../src/jobs/schedule/zone-twins.js'
import { createFleet, MINUTE, SECOND } from '../../support/simulation/fleet.js'

const DUE = Date.parse('2030-01-01T02:00Z')
const cron = '* * * * *'
const minute = (index: number) => DUE + index * MINUTE
const minutes = (from: number, to: number) => Array.from({ length: to - from + 1 }, (_, index) => minute(from + index))
const fail = () => Promise.reject(new Error('failed'))

function recentTimes() {
  let wallMs = DUE
  const jobs = { clock: { wall: () => wallMs } }
  const calendar = Calendar.of(cron, 'UTC', DUE)
  const times = new RecentTimes({ jobs, calendar, twins: new ZoneTwins(calendar), catchUpMs: MINUTE, jitterMs: 0 })
  function moveTo(plannedAt: number) {
    wallMs = plannedAt
    return times.moveTo(plannedAt)
  }
  return { times, moveTo }
}

test('of 64 finished times, only the two whose windows have not closed are not reduced', () => {
  const { times, moveTo } = recentTimes()
  for (const plannedAt of minutes(0, 99)) moveTo(plannedAt).finish(plannedAt === minute(50) ? 'rerun' : 'succeeded')
  assert.deepEqual(
    times.detailed().map(({ plannedAt }) => plannedAt),
    minutes(98, 99),
  )
  assert.deepEqual(
    minutes(0, 99).filter((plannedAt) => times.get(plannedAt)),
    minutes(36, 99),
  )
  assert.deepEqual(
    minutes(49, 50).map((plannedAt) => times.get(plannedAt).ending),
    ['succeeded', 'rerun'],
  )
})

test('an unfinished time keeps its attempts, and a finished one can still be rerun after the clock steps back', () => {
  const { times, moveTo } = recentTimes()
  moveTo(minute(0)).sawAttempt(2)
  for (const plannedAt of minutes(1, 9)) moveTo(plannedAt).finish('used')
  assert.equal(moveTo(minute(0)).attempts, 2)
  assert.equal(moveTo(minute(1)).ending, 'used')
  moveTo(minute(1)).finish('rerun')
  moveTo(minute(10))
  assert.equal(times.get(minute(1)).ending, 'rerun')
})

test('an old time keeps its ending, its attempts and whether its slot is used', () => {
  for (const ending of ['succeeded', 'used', 'rerun', 'stopped', 'paused', 'skipped', 'passed', 'unreachable'])
    for (const attempts of [0, 1, 2, 101])
      for (const isSlotUsed of [false, true]) {
        const { times, moveTo } = recentTimes()
        const time = moveTo(minute(0))
        time.sawAttempt(attempts)
        time.sawFreeKey(isSlotUsed, { now: () => 0 })
        time.finish(ending)
        moveTo(minute(9))
        assert.ok(!times.detailed().includes(time))
        const old = moveTo(minute(0))
        assert.deepEqual([old.ending, old.attempts, old.isSlotUsed], [ending, attempts, isSlotUsed])
      }
})

for (const [name, options, work, hasHistory] of [
  ['only this process remembers', {}, undefined, false],
  ['has used up its retries', { retries: 1, onError() {} }, fail, true],
])
  test(`an old time that ${name} does not start again if the store is empty and the clock steps back`, async () => {
    const fleet = createFleet('2030-01-01T01:59:30Z')
    const replica = fleet.replica({ hasSteadyWall: false })
    if (!hasHistory) fleet.intercept = ({ name }) => name.endsWith('history') && fail()
    replica.schedule({ cron, ...options }, work)
    await fleet.until(minute(4) + 50 * SECOND)
    const before = [...fleet.starts]
    assert.equal(before.length, work ? 10 : 5)
    fleet.loseData()
    replica.clock.stepWall(-4 * MINUTE)
    await fleet.until(minute(8) + 55 * SECOND)
    assert.deepEqual(fleet.starts, before)
    await fleet.until(minute(9) + SECOND)
    assert.equal(fleet.starts.at(-1).plannedAt, minute(5))
  })

test('an old failed time has one alert, can be rerun, and is not repeated after a reload', async () => {
  const fleet = createFleet('2030-01-01T01:59:30Z')
  const replica = fleet.replica()
  const alerts = []
  const options = { cron, retries: 1, onError() {}, onAlert: (alert) => alerts.push([+alert.plannedAt, alert.attempt]) }
  const work = (_lease, { plannedAt, triggered }) => (+plannedAt === DUE && !triggered ? fail() : undefined)
  const job = replica.schedule(options, work)
  await fleet.until(minute(4) + 10 * SECOND)
  await fleet.env.runUntil(replica.leases.triggerJob('job', { plannedAt: new Date(DUE) }))
  await fleet.until(minute(4) + 40 * SECOND)
  await fleet.env.runUntil(job.stop())
  replica.schedule(options, work)
  await fleet.until(minute(6) + 30 * SECOND)
  assert.deepEqual(
    fleet.starts.map(({ plannedAt }) => plannedAt),
    [DUE, ...minutes(0, 4), DUE, ...minutes(5, 6)],
  )
  assert.deepEqual(alerts, [[DUE, 2]])
})

test('a failure that can be confirmed only minutes later is reported once, although it had a retry left', async () => {
  const fleet = createFleet('2030-01-01T01:59:30Z')
  const alerts = []
  const [runner, watcher] = [fleet.replica({ skewMs: 500 }), fleet.replica()]
  runner.schedule({ cron, retries: 1, onError() {} }, async (_lease, { plannedAt }) => {
    if (+plannedAt !== DUE) return
    await runner.leases.pauseJob('job')
    throw new Error('failed')
  })
  watcher.schedule({ cron, retries: 1, onAlert: (alert) => alerts.push([+alert.plannedAt, alert.attempt]) })
  await fleet.until(DUE + 10 * SECOND)
  fleet.intercept = ({ replica }) => (replica === watcher ? Promise.reject(new Error('unreachable')) : undefined)
  await fleet.until(minute(4))
  fleet.intercept = () => {}
  await fleet.until(minute(6))
  assert.deepEqual(alerts, [[DUE, 1]])
})
