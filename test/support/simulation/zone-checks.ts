/** What must hold beside a replica with other time zone data, whichever release it runs. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { MINUTE, SECOND } from './fleet.js'
import { zoneFleet } from './zone-data.js'

/** The replica of the kind `upgraded` runs the current version. */
export function zoneChecks(codes, upgraded: 'early' | 'late') {
  const other = upgraded === 'early' ? 'late' : 'early'
  const once = (...started: string[]) => ({ started, amiss: [] })

  async function both(options = {}, start = undefined, order = [other, upgraded]) {
    const zones = zoneFleet(codes, options, start)
    const replicas = {}
    for (const kind of order) {
      replicas[kind] = zones.join(kind)
      await zones.fleet.env.advance(SECOND)
    }
    return { ...zones, replicas }
  }

  for (const options of [
    { idlePollMs: 5 * SECOND },
    { retries: 2 },
    { catchUpMs: MINUTE, idlePollMs: Number.POSITIVE_INFINITY },
  ])
    for (const order of [
      [other, upgraded],
      [upgraded, other],
    ])
      test(`a job runs once if the ${order[0]} replica starts first, with ${Object.keys(options)}`, async () => {
        const { fleet, until, result } = await both(options, undefined, order)
        await until('11T12:00')
        assert.deepEqual(await result(), once('10T08:30', '11T08:30'))
        assert.ok(fleet.warnings.includes('HOLDFAST_TIME_ZONE_DATA'))
      })

  test('a nightly job runs once while the replicas rewrite its registration in turn', async () => {
    const { until, result } = await both({ idlePollMs: undefined }, '2030-01-10T08:00Z')
    await until('10T10:45')
    assert.deepEqual(await result(), once('10T08:30'))
  })

  test('a deploy between the two times neither repeats nor loses the run', async () => {
    for (const catchUpMs of [MINUTE, undefined]) {
      const { join, until, result } = zoneFleet(codes, { catchUpMs })
      const old = join(other)
      await until('10T09:00')
      await old.leave()
      join(upgraded)
      await until('11T12:00')
      assert.deepEqual(await result(), once('10T08:30', upgraded === 'early' ? '11T08:30' : '11T09:30'))
    }
  })

  if (upgraded === 'early')
    test('a rollback between the two times does not repeat the run, a day after the upgrade', async () => {
      const { join, until, result, replicas } = await both()
      await replicas[other].leave()
      await until('11T08:00')
      await replicas[upgraded].leave()
      const restarted = join(upgraded)
      await until('11T09:00')
      await restarted.leave()
      join(other)
      await until('12T12:00')
      assert.deepEqual(await result(), once('10T08:30', '11T08:30', '12T09:30'))
    })

  test('the late replica runs the job if the early one has gone', async () => {
    const { until, result, replicas } = await both()
    await until('11T08:00')
    await replicas.early.leave()
    await until('11T12:00')
    assert.deepEqual(await result(), once('10T08:30', '11T09:30'))
  })

  for (const [cron, times] of Object.entries({
    '0 * * * *': ['07:00', '08:00', '09:00', '10:00', '11:00', '12:00'],
    '0 2,3 * * *': ['08:00', '09:00'],
    '0 2,4 * * *': ['08:00', '10:00'],
    '0,30 2 * * *': ['08:00', '08:30'],
    '*/30 2-4 * * *': ['08:00', '08:30', '09:00', '09:30', '10:00', '10:30'],
  }))
    test(`"${cron}" keeps its number of runs`, async () => {
      const { until, result } = await both({ cron }, cron === '0 * * * *' ? undefined : '2030-01-09T06:00Z')
      await until('10T12:30')
      const { started, amiss } = await result()
      assert.deepEqual(
        started.filter((time) => time.startsWith('10T')),
        times.map((time) => `10T${time}`),
      )
      assert.deepEqual(amiss, [])
    })

  for (const [start, end, times] of [
    ['2030-03-09T06:00Z', '11T12:00', ['09T08:30', '10T08:30', '11T08:30']],
    ['2030-11-02T06:00Z', '04T12:00', ['02T08:30', '03T08:30', '04T08:30']],
  ] as const)
    test(`the job runs once when only one replica's clocks change, after ${start}`, async () => {
      const { until, result } = await both({}, start)
      await until(end)
      assert.deepEqual(await result(), once(...times))
    })

  test('a trigger for the earlier time takes the place of no planned time', async () => {
    const { fleet, until, result, replicas } = await both()
    await replicas.early.leave()
    await until('10T08:45')
    await fleet.env.runUntil(replicas.late.leases.triggerJob('job', { plannedAt: new Date('2030-01-10T08:30Z') }))
    await until('10T12:00')
    assert.deepEqual(await result(), once('10T08:30', '10T09:30'))
  })

  test('a trigger between the two times runs, and the later time stays skipped and unlisted', async () => {
    const { fleet, until, result, replicas } = await both()
    await until('10T08:45')
    await replicas.early.leave()
    await fleet.env.runUntil(replicas.late.leases.triggerJob('job', { plannedAt: new Date('2030-01-10T08:45Z') }))
    await until('10T12:00')
    assert.deepEqual(await result(), once('10T08:30', '10T08:45'))
  })
}
