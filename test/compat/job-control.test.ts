/** Pauses, triggers and alerts in fleets of two versions. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { HOUR, MINUTE } from '../support/simulation/fleet.js'
import { mixedFleet } from './mixed-fleet.js'
import { assertPreserved, fieldFacts } from './snapshot.js'
import { BOTH_ORDERS, current, previous } from './versions.js'

const HOURLY = { cron: '@hourly', catchUpMs: 10 * MINUTE, onError() {} }
const fail = () => Promise.reject(new RangeError('the work failed'))
const hourOf = (time) => new Date(time).getUTCHours()

for (const [first, second] of BOTH_ORDERS) {
  test(`a replica of ${first.name} obeys the pauses and triggers of ${second.name}`, async () => {
    const { fleet, upgrade } = await mixedFleet(first)
    const wait = (promise) => fleet.env.runUntil(promise)
    // With a real wall clock, a replica learns of a trigger only by polling.
    const replica = fleet.replica({ hasSteadyWall: false })
    replica.schedule(HOURLY)
    await upgrade(second)
    const { leases: operator } = fleet.replica({ label: 'operator' })
    await fleet.until('2030-01-01T01:30Z')
    const pause = await wait(operator.pauseJob('job', { reason: 'upgrade' }))
    await fleet.until('2030-01-01T02:30Z')
    assert.deepEqual((await wait(replica.leases.history('job'))).pause, pause)
    const backfill = { plannedAt: new Date('2029-12-31T20:00Z'), waitMs: 20_000 }
    const { outcome, run } = await wait(operator.triggerJob('job', backfill))
    assert.deepEqual([outcome, run.trigger.by], ['succeeded', 'operator'])
    assert.equal(await wait(operator.resumeJob('job')), true)
    await fleet.until('2030-01-01T03:30Z')
    await wait(operator.pauseJob('job', { forMs: HOUR }))

    // The successor neither repeats the trigger nor catches up on a paused time.
    await fleet.until('2030-01-01T04:05Z')
    void replica.kill()
    fleet.replica().schedule(HOURLY)
    await fleet.until('2030-01-01T05:30Z')
    assert.deepEqual([fleet.starts.map(({ plannedAt }) => hourOf(plannedAt)), fleet.warnings], [[1, 20, 3, 5], []])
    assert.deepEqual(await fleet.outcomes(), Array(4).fill('succeeded'))
  })
}

for (const [first, second] of BOTH_ORDERS) {
  test(`${second.name} reports the crash of ${first.name}, but no failure that was reported`, async () => {
    const { fleet, upgrade } = await mixedFleet(first)
    const alerts = []
    const reportingAs = (name) => ({
      ...HOURLY,
      onAlert: ({ plannedAt, outcome }) => void alerts.push(`${name}: ${hourOf(plannedAt)} ${outcome}`),
    })
    const work = (_lease, { plannedAt }, self) => (hourOf(plannedAt) < 3 ? fail() : self.kill())
    fleet.replica({ skewMs: 1_000 }).schedule(reportingAs('first'), work)
    await fleet.until('2030-01-01T01:30Z')
    await upgrade(second)
    fleet.replica().schedule(reportingAs('second'))
    await fleet.until('2030-01-01T04:30Z')
    assert.deepEqual(alerts, ['first: 1 failed', 'first: 2 failed', 'second: 3 unknown'])
  })
}

test('replicas of both versions share one job, with its retries', async () => {
  const versions = [previous, current]
  const { fleet, upgrade } = await mixedFleet(current)
  const [replicas, alerts] = [[], []]
  for (const version of versions) {
    await upgrade(version)
    const options = { ...HOURLY, retries: 1, onAlert: (alert) => void alerts.push(alert) }
    const replica = fleet.replica({ hasSteadyWall: false })
    replica.schedule(options, (_lease, { attempt }) => (attempt === 1 ? fail() : replica.sleep(MINUTE)))
    replicas.push(replica)
  }
  for (const [index, replica] of [...replicas, ...replicas].entries()) {
    // The replica whose clock is ahead makes the first attempt.
    replica.clock.stepWall(1_000)
    await fleet.until(Date.UTC(2030, 0, 1, index + 1, 30))
    replica.clock.stepWall(-1_000)
    const starts = fleet.starts.splice(0)
    assert.deepEqual([starts[0].replica, starts.map(({ attempt }) => attempt)], [replica.name, [1, 2]])
    for (const { leases } of replicas) assert.equal((await fleet.env.runUntil(leases.history('job'))).state, 'ok')
  }
  assert.deepEqual([alerts, fleet.warnings], [[], []])
})

test('the keys and fields of pauses, triggers and alerts', () =>
  assertPreserved(
    /^job#holdfast-alerts.reported\[\]: number$.*^job#holdfast-control.triggers\[\].expiresAt: number$/ms,
    async (version) => {
      const { fleet } = await mixedFleet(version)
      const facts: string[] = []
      const record = async (name, call) => facts.push(...fieldFacts(name, await fleet.env.runUntil(call)))
      fleet.intercept = ({ method, name, args }) => {
        if (!name.includes('#holdfast-')) return
        if (method === 'acquire') facts.push(`${name} is locked as ${args[0].label}`)
        if (method === 'writeRecord') facts.push(...fieldFacts(name, JSON.parse(args[1].value)))
      }
      const { leases, schedule } = fleet.replica()
      schedule({ ...HOURLY, onAlert: (alert) => void facts.push(...fieldFacts('alert', alert)) }, fail)
      await fleet.until('2030-01-01T01:30Z')
      await record('pause', leases.pauseJob('job', { reason: 'upgrade', forMs: HOUR }))
      await record('trigger', leases.triggerJob('job', { waitMs: MINUTE }))
      await record('status', leases.history('job'))
      await record('resume', leases.resumeJob('job'))
      await fleet.until('2030-01-01T01:40Z')
      return facts
    },
  ))

for (const [first, second] of BOTH_ORDERS) {
  test(`${second.name} shows that a job of ${first.name} waits for maxRunningJobs`, async () => {
    const { fleet, upgrade } = await mixedFleet(first)
    const replica = fleet.replica({ maxRunningJobs: 1 })
    replica.schedule({ cron: '31 0 * * *' }, () => replica.sleep(20 * MINUTE), 'long')
    replica.schedule({ cron: '32 0 * * *' })
    await upgrade(second)
    await fleet.until('2030-01-01T00:40Z')
    assert.deepEqual((await fleet.history()).waitsForPlace, { maxRunningJobs: 1 })
    await fleet.until('2030-01-01T00:55Z')
    const { state, waitsForPlace } = await fleet.history()
    assert.deepEqual([state, waitsForPlace], ['ok', undefined])
  })
}

for (const [first, second] of BOTH_ORDERS) {
  test(`${second.name} announces no retry of a time that a deploy of ${first.name} has given up`, async () => {
    const { fleet, upgrade } = await mixedFleet(first)
    const dying = fleet.replica()
    dying.schedule({ cron: '31 0 * * *', retries: 2 }, dying.kill)
    await fleet.until('2030-01-01T00:40Z')
    await upgrade(second)
    assert.equal((await fleet.history()).retry?.attempt, 2)
    await upgrade(first)
    fleet.replica().schedule({ cron: '0 3 * * *', retries: 2 })
    await fleet.env.advance(MINUTE)
    await upgrade(second)
    assert.deepEqual([(await fleet.history()).retry, fleet.starts.length], [undefined, 1])
  })
}
