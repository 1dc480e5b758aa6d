/** Fleets in which some replicas run the previous release, and the others the current version. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { createFleet, HOUR, MINUTE } from '../support/simulation/fleet.js'
import { mixedFleet } from './mixed-fleet.js'
import { assertPreserved, fieldFacts } from './snapshot.js'
import { BOTH_ORDERS, current, handovers, previous, releasesSince } from './versions.js'

test(`${previous.name} and schedule() run each time once, and no miss is reported`, async () => {
  const { createLeases } = await previous.load('.')
  const { schedule } = await current.load('./cron')
  const fleet = createFleet('2030-01-01T00:30Z', { code: { ...(await current.load('.')), schedule } })
  const old = createLeases(fleet.server.connect(), { environment: fleet.env })
  const boot = () => {
    const replica = fleet.replica()
    replica.schedule({ cron: '@hourly', catchUpMs: 10 * MINUTE })
    return replica
  }
  let replica = boot()
  const oldRuns = []
  for (let hour = 1; hour <= 8; hour++) {
    const slot = new Date(Date.UTC(2030, 0, 1, hour))
    // The release comes first in even hours, and is alone in the fifth and sixth.
    if (hour === 5) void replica.kill()
    if (hour === 7) replica = boot()
    await fleet.until(slot.getTime() + (hour % 2 === 0 ? -1_000 : 1_000))
    await fleet.env.runUntil(old.once('job', { slot }, () => oldRuns.push(hour)))
    await fleet.until(slot.getTime() + HOUR / 2)
    assert.equal((await fleet.history()).state, 'ok', `hour ${hour}`)
  }
  const newRuns = fleet.starts.map(({ plannedAt }) => new Date(plannedAt).getUTCHours())
  assert.deepEqual([oldRuns, newRuns, fleet.warnings], [[2, 4, 5, 6, 8], [1, 3, 7], []])
  assert.deepEqual(await fleet.outcomes(), Array(8).fill('succeeded'))
})

test(`${previous.name} monitors a sleeping schedule, and then shares its job`, async () => {
  const fleet = createFleet('2030-01-01T00:30Z')
  const old = (await previous.load('.')).createLeases(fleet.server.connect(), { environment: fleet.env })
  const options = { cron: '0 */2 * * *', catchUpMs: 10 * MINUTE }
  fleet.replica().schedule({ ...options, idlePollMs: Number.POSITIVE_INFINITY })
  await fleet.until('2030-01-01T03:59Z')
  const { state, overdueAt } = await old.history('job')
  assert.deepEqual([state, overdueAt], ['ok', new Date('2030-01-01T04:10Z')])
  const { schedule } = await previous.load('./cron')
  let oldRuns = 0
  schedule(old, 'job', options, () => oldRuns++)
  await fleet.until('2030-01-01T06:30Z')
  assert.deepEqual([fleet.starts.length + oldRuns, await fleet.outcomes()], [3, Array(3).fill('succeeded')])
})

const HOURLY = { cron: '@hourly', timeZone: 'Europe/Berlin', catchUpMs: 10 * MINUTE, retries: 2 }
const fail = () => Promise.reject(new RangeError('the work failed'))

/** Leaves a success, a failure with a retry, three misses and a dead run in the history. */
async function eventfulNight(fleet: ReturnType<typeof createFleet>): Promise<void> {
  const early = fleet.replica()
  early.schedule({ ...HOURLY, onError() {} }, (_lease, { plannedAt, attempt }) =>
    plannedAt.getUTCHours() === 2 && attempt === 1 ? fail() : early.sleep(5_000),
  )
  await fleet.until('2030-01-01T02:30Z')
  void early.kill()
  await fleet.until('2030-01-01T05:30Z')
  fleet.replica().schedule(HOURLY, (_lease, _run, self) => self.kill())
  await fleet.until('2030-01-01T06:01Z')
}

for (const [first, second] of BOTH_ORDERS) {
  test(`${first.name} and ${second.name} share a schedule, and run each time once`, async () => {
    const { fleet, upgrade } = await mixedFleet(first)
    const ahead = fleet.replica({ skewMs: 1_000 })
    ahead.schedule(HOURLY)
    await upgrade(second)
    fleet.replica().schedule(HOURLY)
    await fleet.until('2030-01-01T02:30Z')
    void ahead.kill()
    await fleet.until('2030-01-01T04:30Z')
    assert.deepEqual(
      fleet.starts.map(({ plannedAt, replica }) => `${new Date(plannedAt).getUTCHours()} ${replica}`),
      ['1 replica 1', '2 replica 1', '3 replica 2', '4 replica 2'],
    )
    assert.deepEqual([await fleet.outcomes(), fleet.warnings], [Array(4).fill('succeeded'), []])
  })
}

for (const [first, second] of handovers('0.3.0')) {
  test(`${first.name} registers a schedule, and ${second.name} catches up on it`, async () => {
    const { fleet, upgrade } = await mixedFleet(first)
    const replica = fleet.replica()
    replica.schedule(HOURLY)
    await fleet.until('2030-01-01T00:40Z')
    void replica.kill()
    await upgrade(second)
    await fleet.until('2030-01-01T02:05Z')
    assert.equal((await fleet.history()).state, 'overdue')
    fleet.replica().schedule(HOURLY)
    await fleet.until('2030-01-01T02:30Z')
    assert.deepEqual([fleet.started(), await fleet.outcomes()], [['2030-01-01T02:00'], ['succeeded', 'missed']])
  })

  test(`${second.name} reads the history of ${first.name}`, async () => {
    const { fleet, upgrade } = await mixedFleet(first)
    await eventfulNight(fleet)
    const before = await fleet.history()
    await upgrade(second)
    const after = await fleet.history()
    const summary = ({ runs, schedule, lastSuccessAt, nextRunAt, overdueAt }) => ({
      runs: runs.map((run) => ['slot', 'outcome', 'label', 'attempt', 'count', 'error', 'endedAt'].map((f) => run[f])),
      times: [schedule.cron, schedule.timeZone, lastSuccessAt, nextRunAt, overdueAt],
    })
    assert.deepEqual(summary(after), summary(before))
    assert.deepEqual(await fleet.outcomes(), ['unknown', 'missed', 'succeeded', 'failed', 'succeeded'])
  })

  test(`${second.name} retries a run of ${first.name} only as often as remains`, async () => {
    const { fleet, upgrade } = await mixedFleet(first)
    fleet.replica().schedule(HOURLY, (_lease, { attempt }, self) => (attempt === 1 ? fail() : self.kill()))
    await fleet.until('2030-01-01T01:01Z')
    await upgrade(second)
    fleet.replica().schedule(HOURLY, fail)
    await fleet.until('2030-01-01T01:30Z')
    const attempts = fleet.starts.map(({ attempt, replica }) => `${attempt} ${replica}`)
    assert.deepEqual(attempts, ['1 replica 1', '2 replica 1', '3 replica 2'])
  })
}

test(`${previous.name} and the current version rewrite each other's records, and raise only true alarms`, async () => {
  const { fleet, upgrade } = await mixedFleet(previous)
  const options = { cron: '@hourly', catchUpMs: 10 * MINUTE, onError() {} }
  const work = (_lease, { plannedAt }, self) => (plannedAt.getUTCHours() === 5 ? fail() : self.sleep(MINUTE))
  const old = fleet.replica({ hasSteadyWall: false, skewMs: 1_000 })
  old.schedule(options, work)
  await upgrade(current)
  fleet.replica({ hasSteadyWall: false }).schedule(options, work)
  const oldMonitor = (await previous.load('.')).createLeases(fleet.server.connect(), { environment: fleet.env })
  for (let hour = 1; hour <= 8; hour++) {
    await fleet.until(Date.UTC(2030, 0, 1, hour, 0, 30))
    assert.equal((await fleet.history()).problem, [5, 6].includes(hour) ? 'failed' : undefined, `hour ${hour}`)
    await fleet.until(Date.UTC(2030, 0, 1, hour, 40))
    const [theirs, ours] = [await fleet.env.runUntil(oldMonitor.history('job')), await fleet.history()]
    assert.deepEqual([theirs, ours.problem], [ours, hour === 5 ? 'failed' : undefined])
    assert.ok(fleet.now() - ours.confirmedAt < 13 * MINUTE)
    // The replica whose clock is ahead runs the next time.
    old.clock.stepWall(hour % 2 === 1 ? -2_000 : 2_000)
  }
  const runners = fleet.starts.map(({ replica }) => replica.at(-1)).join('')
  assert.deepEqual([runners, fleet.warnings], ['12121212', []])
})

for (const release of releasesSince('0.3.0')) {
  test(`after ${release.name} changed the schedule, the earlier one raises no alarm`, async () => {
    const { fleet, upgrade } = await mixedFleet(release)
    const first = fleet.replica()
    first.schedule({ cron: '0 2 * * *' })
    await fleet.until('2030-01-01T00:35Z')
    void first.kill()
    fleet.replica().schedule({ cron: '0 9 * * *' })
    await upgrade(current)
    await fleet.until('2030-01-01T08:00Z')
    assert.equal((await fleet.history()).problem, undefined)
  })
}

test('the fields of a stored history, of its status and of job events', () =>
  assertPreserved(/^stored.runs\[\].previous: number$.*^stored.plan.overdueAfterMs: number$/ms, async (version) => {
    const { fleet } = await mixedFleet(version)
    const facts: string[] = []
    fleet.intercept = ({ method, name, args }) => {
      if (!name.endsWith('#holdfast-history')) return
      if (method === 'acquire') facts.push(`${name} is locked as ${args[0].label}`)
      if (method === 'writeRecord') facts.push(...fieldFacts('stored', JSON.parse(args[1].value)))
    }
    await eventfulNight(fleet)
    const { leases } = fleet.replica()
    const options = { everyMs: 24 * HOUR, timeZone: 'Asia/Tokyo', overdueAfterMs: 25 * HOUR }
    await fleet.env.runUntil(leases.once('daily', options, () => {}))
    await fleet.env.runUntil(leases.once('x'.repeat(1_024), { slot: 'n'.repeat(100) }, () => {}))
    for (const key of ['job', 'daily']) facts.push(...fieldFacts(key, await fleet.history(key)))
    return [...facts, ...fieldFacts('events', fleet.events)]
  }))
