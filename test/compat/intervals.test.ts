/** Intervals, skipped times, and the jitter and stacks that a job stores. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { HOUR, MINUTE, SECOND } from '../support/simulation/fleet.js'
import { mixedFleet } from './mixed-fleet.js'
import { BOTH_ORDERS, current, handovers, previous } from './versions.js'

const timesOf = (fleet) => fleet.started().map((time) => time.slice(11))

for (const [first, second] of BOTH_ORDERS) {
  test(`${second.name} joins an interval of ${first.name}, and catches up on it`, async () => {
    const { fleet, upgrade } = await mixedFleet(first)
    const replicas = []
    // The interval does not divide a day, so the times depend on where the counting begins.
    const cron = '@every 70m'
    for (const version of [first, second]) {
      await upgrade(version)
      replicas.push(fleet.replica({ hasSteadyWall: false }))
      replicas.at(-1).schedule({ cron })
      await fleet.env.advance(2 * HOUR)
    }
    for (const { leases } of replicas) await fleet.env.runUntil(leases.close())
    await fleet.env.advance(70 * MINUTE)
    fleet.replica({ hasSteadyWall: false }).schedule({ cron, catchUpMs: 2 * HOUR })
    await fleet.env.advance(MINUTE)

    assert.deepEqual(timesOf(fleet), ['01:20', '02:30', '03:40', '04:50'])
    assert.deepEqual([(await fleet.history()).state, fleet.warnings], ['ok', []])
  })
}

for (const [first, second] of BOTH_ORDERS) {
  test(`${second.name} neither starts nor reports the times that come during a run of ${first.name}`, async () => {
    const { fleet, upgrade } = await mixedFleet(first)
    const alerts = []
    const options = { cron: '*/10 * * * *', skipWhileRunning: true, maxHoldMs: HOUR, onAlert: (a) => alerts.push(a) }
    const slow = fleet.replica({ hasSteadyWall: false })
    slow.schedule(options, () => slow.sleep(25 * MINUTE))
    await fleet.until('2030-01-01T00:41Z')
    await upgrade(second)
    fleet.replica({ hasSteadyWall: false }).schedule(options)
    await fleet.until('2030-01-01T01:04Z')
    await fleet.env.runUntil(slow.leases.close({ drainMs: 2 * MINUTE }))
    await fleet.until('2030-01-01T01:25Z')

    assert.deepEqual(timesOf(fleet), ['00:40', '01:10', '01:20'])
    assert.deepEqual([await fleet.outcomes(), alerts, fleet.warnings], [Array(3).fill('succeeded'), [], []])
  })
}

for (const [first, second] of BOTH_ORDERS) {
  test(`a time that comes during a rerun on ${first.name} starts afterwards, beside ${second.name}`, async () => {
    const { fleet, upgrade } = await mixedFleet(first)
    const alerts = []
    const options = { cron: '40 0 * * *', skipWhileRunning: true, maxHoldMs: HOUR, onAlert: (a) => alerts.push(a) }
    const work = (_lease, { triggered }, self) => triggered && self.sleep(20 * MINUTE)
    const { leases, schedule } = fleet.replica({ hasSteadyWall: false })
    schedule(options, work)
    await fleet.env.advance(MINUTE)
    await fleet.env.runUntil(leases.triggerJob('job', { plannedAt: new Date('2029-12-31T00:40Z') }))
    await fleet.env.advance(MINUTE)
    await upgrade(second)
    fleet.replica({ hasSteadyWall: false }).schedule(options, work)
    await fleet.until('2030-01-01T01:45Z')

    assert.deepEqual(fleet.started(), ['2029-12-31T00:40', '2030-01-01T00:40'])
    assert.deepEqual([await fleet.outcomes(), alerts, fleet.warnings], [['succeeded', 'succeeded'], [], []])
  })
}

for (const [first, second] of handovers('0.6.0')) {
  test(`${second.name} allows for the jitter of ${first.name} before it calls a start late`, async () => {
    const { fleet, upgrade } = await mixedFleet(first)
    const replica = fleet.replica({ hasSteadyWall: false })
    replica.schedule({ cron: '35 * * * *', jitterMs: 5 * MINUTE })
    await fleet.env.advance(MINUTE)
    void replica.kill()
    await upgrade(second)
    const isLateAt = async (time) => {
      await fleet.until(`2030-01-01T${time}Z`)
      return (await fleet.history()).isLate === true
    }
    assert.deepEqual([await isLateAt('00:40:30'), await isLateAt('00:41:30')], [false, true])
  })
}

for (const [first, second] of BOTH_ORDERS) {
  test(`${second.name} reads the stack that ${first.name} recorded, and keeps it`, async () => {
    const { fleet, upgrade } = await mixedFleet(first)
    const options = { cron: '* * * * *', recordErrors: true, onError() {} }
    const failing = fleet.replica()
    failing.schedule(options, function sendInvoices() {
      throw new RangeError('the work failed')
    })
    await fleet.env.advance(90 * SECOND)
    await fleet.env.runUntil(failing.leases.close())
    await upgrade(second)
    fleet.replica().schedule(options)
    await fleet.env.advance(15 * MINUTE)
    for (const version of [second, first]) {
      await upgrade(version)
      assert.match((await fleet.history('job', { details: true })).lastFailure.stack, /at sendInvoices/)
    }
  })
}

test('the previous release reads and continues the history of a very long expression', async () => {
  const { fleet, upgrade } = await mixedFleet(current)
  const replica = fleet.replica({ hasSteadyWall: false })
  const cron = `${'40,'.repeat(167)}40 * * * *`
  replica.schedule({ cron })
  await fleet.until('2030-01-01T00:45Z')
  await fleet.env.runUntil(replica.leases.close())
  await upgrade(previous)
  const { state, schedule } = await fleet.history()
  assert.deepEqual([state, schedule.cron], ['ok', cron])
  fleet.replica({ hasSteadyWall: false }).schedule({ cron: '40 * * * *' })
  await fleet.until('2030-01-01T01:45Z')

  assert.deepEqual(timesOf(fleet), ['00:40', '01:40'])
  assert.deepEqual([await fleet.outcomes(), fleet.warnings], [['succeeded', 'succeeded'], []])
})
