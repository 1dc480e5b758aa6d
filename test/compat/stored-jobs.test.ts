/** A release runs jobs and stops, and the current version carries on from its records. */
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { test } from 'node:test'
import { HOUR, MINUTE, SECOND } from '../support/simulation/fleet.js'
import { mixedFleet } from './mixed-fleet.js'
import { current, type ReleaseNumber, releasesSince } from './versions.js'

const HOURLY = { cron: '@hourly', catchUpMs: 10 * MINUTE, onError() {} }
const DETAILS = { details: true }
const fail = () => Promise.reject(new RangeError('the work failed'))
const hourOf = (time) => new Date(time).getUTCHours()
const timesOf = (fleet) => fleet.started().map((time) => time.slice(11))

/** The fleet starts at 00:30 with the release. `upgrade` kills those of its replicas that `start` has made. */
function jobTest(since: ReleaseNumber, what: string, run): void {
  for (const release of releasesSince(since))
    test(`${release.name} to current: ${what}`, async () => {
      const { fleet, upgrade } = await mixedFleet(release)
      const replicas = []
      await run({
        fleet,
        wait: (promise) => fleet.env.runUntil(promise),
        start(options = {}) {
          replicas.push(fleet.replica({ hasSteadyWall: false, ...options }))
          return replicas.at(-1)
        },
        upgrade() {
          for (const replica of replicas.splice(0)) void replica.kill()
          return upgrade(current)
        },
      })
    })
}

jobTest('0.3.0', 'a healthy job stays healthy, and no time runs twice', async ({ fleet, start, upgrade }) => {
  start().schedule(HOURLY)
  await fleet.until('2030-01-01T02:01Z')
  await upgrade()
  assert.equal((await fleet.history()).state, 'ok')
  start().schedule(HOURLY)
  await fleet.until('2030-01-01T03:30Z')
  assert.deepEqual(timesOf(fleet), ['01:00', '02:00', '03:00'])
  assert.deepEqual([await fleet.outcomes(), fleet.warnings], [Array(3).fill('succeeded'), []])
})

jobTest('0.4.0', 'a pause holds, and ends on time', async ({ fleet, start, upgrade, wait }) => {
  const { leases, schedule } = start()
  schedule(HOURLY)
  await fleet.until('2030-01-01T01:30Z')
  const pause = await wait(leases.pauseJob('job', { reason: 'upgrade', forMs: 2 * HOUR }))
  await fleet.until('2030-01-01T02:05Z')
  await upgrade()
  assert.deepEqual((await fleet.history()).pause, pause)
  start().schedule(HOURLY)
  await fleet.until('2030-01-01T04:30Z')
  assert.deepEqual([timesOf(fleet), fleet.warnings], [['01:00', '04:00'], []])
})

jobTest('0.4.0', 'only the trigger that still waits runs', async ({ fleet, start, upgrade, wait }) => {
  const job = start().schedule(HOURLY)
  const { leases } = start({ label: 'operator' })
  await fleet.env.advance(MINUTE)
  await wait(leases.triggerJob('job', { plannedAt: new Date('2029-12-31T20:00Z'), waitMs: MINUTE }))
  await wait(job.stop())
  const { id } = await wait(leases.triggerJob('job', { plannedAt: new Date('2029-12-31T21:00Z') }))
  await upgrade()
  const { triggers } = await fleet.history()
  assert.deepEqual([triggers.length, triggers[0].id], [1, id])
  start().schedule(HOURLY)
  await fleet.until('2030-01-01T00:50Z')
  const runs = (await fleet.history()).runs.map(({ outcome, trigger }) => `${outcome} ${trigger.by}`)
  assert.deepEqual([timesOf(fleet), runs], [['20:00', '21:00'], Array(2).fill('succeeded operator')])
})

jobTest('0.4.0', 'a crash is reported, but no failure that was reported', async ({ fleet, start, upgrade }) => {
  const alerts = []
  const reportingAs = (name) => ({
    ...HOURLY,
    onAlert: ({ plannedAt, outcome }) => void alerts.push(`${name}: ${hourOf(plannedAt)} ${outcome}`),
  })
  start().schedule(reportingAs('old'), (_lease, { plannedAt }, self) => (hourOf(plannedAt) < 3 ? fail() : self.kill()))
  await fleet.until('2030-01-01T03:01Z')
  await upgrade()
  start().schedule(reportingAs('new'))
  await fleet.until('2030-01-01T04:30Z')
  assert.deepEqual(alerts, ['old: 1 failed', 'old: 2 failed', 'new: 3 unknown'])
})

jobTest('0.5.0', 'the archive is read and extended', async ({ fleet, start, upgrade, wait }) => {
  const runFor = async (minutes: number) => {
    const { leases, schedule, sleep } = start({ hasSteadyWall: true })
    const options = { cron: '* * * * *', catchUpMs: 10 * SECOND, recordErrors: true, onError() {} }
    schedule(options, () => (fleet.starts.length === 1 ? fail() : sleep(SECOND)))
    await fleet.env.advance(minutes * MINUTE)
    await wait(leases.close())
  }
  const read = async () => {
    const { recent, lastFailure } = await fleet.history('job', DETAILS)
    return {
      recent: recent.map(({ outcome, at, durationMs, count }) => [outcome, at, durationMs, count]),
      failure: [lastFailure.message, lastFailure.error, lastFailure.label, lastFailure.slot],
    }
  }
  await fleet.env.advance(30 * SECOND)
  await runFor(2)
  await fleet.env.advance(3 * MINUTE)
  await runFor(20)
  const before = await read()
  assert.deepEqual(before.recent.map(([outcome]) => outcome).slice(20), ['missed', 'succeeded', 'failed'])
  await upgrade()
  assert.deepEqual(await read(), before)
  await runFor(20)
  const after = await read()
  assert.deepEqual({ ...after, recent: after.recent.slice(20) }, before)
})

jobTest('0.5.0', 'the replicas are listed by job, and keep their places', async ({ fleet, start, upgrade, wait }) => {
  const schedule = (key: string, options = {}) => {
    const replica = start()
    replica.schedule({ cron: '@daily', ...options }, undefined, key)
    return replica
  }
  schedule('asleep', { idlePollMs: Number.POSITIVE_INFINITY })
  const stopped = schedule('stopped')
  // Together they need more than the first two blocks.
  for (let count = 0; count < 7; count++) schedule('silent')
  await fleet.env.advance(2 * MINUTE)
  await wait(stopped.leases.close())
  await upgrade()
  const statesOf = async (key: string) => (await fleet.history(key, DETAILS)).replicas.list.map(({ state }) => state)
  // A new replica may take the place of one that has stopped.
  assert.deepEqual(await statesOf('stopped'), ['stopped'])
  for (let count = 0; count < 6; count++) schedule('alive')
  await fleet.env.advance(15 * MINUTE)
  for (const [key, count] of Object.entries({ alive: 6, asleep: 1, silent: 7 }))
    assert.deepEqual(await statesOf(key), Array(count).fill(key))
})

for (const [outcome, work] of [
  ['stopped', ({ signal }) => once(signal, 'abort')],
  ['retry-cancelled', fail],
])
  jobTest('0.5.0', `a stop is final: ${outcome}`, async ({ fleet, start, upgrade, wait }) => {
    const options = { ...HOURLY, cron: '31 * * * *', retries: 2 }
    start({ skewMs: SECOND }).schedule(options, work)
    await fleet.until('2030-01-01T00:31:00.500Z')
    assert.equal((await wait(start().leases.stopJob('job', { by: 'ana', waitMs: MINUTE }))).outcome, outcome)
    await upgrade()
    if (outcome === 'stopped') assert.equal((await fleet.history()).runs[0].stoppedBy, 'ana')
    start().schedule(options)
    await fleet.until('2030-01-01T01:35Z')
    assert.deepEqual([timesOf(fleet), fleet.warnings], [['00:31', '01:31'], []])
  })

jobTest('0.6.0', 'an interval keeps its times, and is caught up on', async ({ fleet, start, upgrade }) => {
  // The interval does not divide a day, so the times depend on where the counting begins.
  const cron = '@every 70m'
  start().schedule({ cron })
  await fleet.until('2030-01-01T02:40Z')
  await upgrade()
  await fleet.until('2030-01-01T04:00Z')
  start().schedule({ cron, catchUpMs: 2 * HOUR })
  await fleet.until('2030-01-01T05:00Z')
  assert.deepEqual(timesOf(fleet), ['01:20', '02:30', '03:40', '04:50'])
  assert.deepEqual([(await fleet.history()).state, fleet.warnings], ['ok', []])
})

jobTest('0.6.0', 'skipped times are neither started nor reported', async ({ fleet, start, upgrade }) => {
  const alerts = []
  const options = { cron: '*/10 * * * *', skipWhileRunning: true, maxHoldMs: HOUR, onAlert: (a) => alerts.push(a) }
  start().schedule(options, (_lease, _run, self) => self.sleep(25 * MINUTE))
  await fleet.until('2030-01-01T01:06Z')
  await upgrade()
  start().schedule(options)
  await fleet.until('2030-01-01T01:25Z')
  assert.deepEqual([timesOf(fleet), alerts, fleet.warnings], [['00:40', '01:10', '01:20'], [], []])
})

jobTest('0.6.0', 'the stack of a failure is kept', async ({ fleet, start, upgrade }) => {
  const options = { cron: '* * * * *', recordErrors: true, onError() {} }
  start().schedule(options, function sendInvoices() {
    throw new RangeError('the work failed')
  })
  await fleet.env.advance(90 * SECOND)
  await upgrade()
  start().schedule(options)
  await fleet.env.advance(15 * MINUTE)
  assert.match((await fleet.history('job', DETAILS)).lastFailure.stack, /at sendInvoices/)
})

jobTest('0.7.0', 'a withdrawn trigger neither runs nor causes an alert', async ({ fleet, start, upgrade, wait }) => {
  const { leases, schedule } = start()
  const job = schedule(HOURLY)
  await fleet.env.advance(MINUTE)
  await wait(job.stop())
  await wait(leases.triggerJob('job', { plannedAt: new Date('2029-12-31T20:00Z') }))
  assert.equal((await wait(leases.stopJob('job', { cancelTriggers: true }))).triggers[0].withdrawn, true)
  await upgrade()
  const alerts = []
  start().schedule({ ...HOURLY, onAlert: (alert) => void alerts.push(alert) })
  await fleet.until('2030-01-01T02:30Z')
  assert.deepEqual(
    [timesOf(fleet), await fleet.outcomes(), alerts],
    [['01:00', '02:00'], Array(2).fill('succeeded'), []],
  )
})

jobTest('0.7.0', 'a time that waited for maxRunningJobs is shown, and runs', async ({ fleet, start, upgrade }) => {
  const replica = start({ maxRunningJobs: 1 })
  const options = { cron: '32 0 * * *', catchUpMs: HOUR }
  replica.schedule({ cron: '31 0 * * *' }, () => replica.sleep(20 * MINUTE), 'long')
  replica.schedule(options)
  await fleet.until('2030-01-01T00:40Z')
  await upgrade()
  assert.deepEqual((await fleet.history()).waitsForPlace, { maxRunningJobs: 1 })
  start().schedule(options)
  await fleet.until('2030-01-01T00:55Z')
  const { state, waitsForPlace } = await fleet.history()
  assert.deepEqual([timesOf(fleet), state, waitsForPlace], [['00:31', '00:32'], 'ok', undefined])
})

jobTest('0.7.0', 'no retry is announced for a time that a deploy gave up', async ({ fleet, start, upgrade }) => {
  const dying = start()
  dying.schedule({ cron: '31 0 * * *', retries: 2 }, dying.kill)
  await fleet.until('2030-01-01T00:40Z')
  assert.equal((await fleet.history()).retry?.attempt, 2)
  start().schedule({ cron: '0 3 * * *', retries: 2 })
  await fleet.env.advance(MINUTE)
  await upgrade()
  assert.deepEqual([(await fleet.history()).retry, fleet.starts.length], [undefined, 1])
})
