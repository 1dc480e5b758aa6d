/** Replicas whose time zone data differs. `compat/zone-data` repeats the shared checks beside the previous release. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import * as core from '../../../src/index.js'
import { HistoryRecord } from '../../../src/jobs/history/record.js'
import { statusOf } from '../../../src/jobs/history/status.js'
import * as cron from '../../../src/jobs/schedule/index.js'
import { SlotRecord } from '../../../src/jobs/slot-record.js'
import { HOUR, MINUTE, SECOND } from '../../support/simulation/fleet.js'
import { zoneChecks } from '../../support/simulation/zone-checks.js'
import { ZONES, zoneFleet } from '../../support/simulation/zone-data.js'

const code = { ...core, ...cron }
const codes = { early: code, late: code }

zoneChecks(codes, 'early')

for (const changed of ['30 1 * * *', '*/30 * * * *'])
  test(`a run of "${changed}" an hour earlier does not count once that change is rolled back`, async () => {
    const { join, until, result } = zoneFleet(codes)
    const first = join('late')
    await until('10T08:20')
    await first.leave()
    const second = join('late', { cron: changed })
    await until('10T08:35')
    await second.leave()
    join('late')
    await until('10T12:00')
    assert.deepEqual(await result(), { started: ['10T08:30', '10T09:30'], amiss: [] })
  })

test('an expression that is changed to a marked time runs at that time', async () => {
  const { fleet, join, until, result } = zoneFleet(codes)
  const replicas = [join('late'), join('early')]
  await until('10T09:00')
  for (const replica of replicas) await replica.leave()
  join('early', { cron: '30 3 * * *' })
  await until('10T12:00')
  assert.deepEqual(await result(), { started: ['10T08:30', '10T09:30'], amiss: [] })
  assert.equal((await fleet.history()).runs.length, 2)
})

test('a call of once() an hour earlier takes the place of no planned time', async () => {
  const { fleet, join, until, result } = zoneFleet(codes)
  const { leases } = join('late')
  await until('10T08:45')
  await fleet.env.runUntil(leases.once('job', { slot: new Date('2030-01-10T08:30Z') }, () => {}))
  await until('10T12:00')
  assert.deepEqual((await result()).started, ['10T09:30'])
})

for (const [kinds, hours] of [
  ['early, then late', ['09', '10']],
  ['late, then early', ['08', '09']],
  ['early and late', ['08', '09']],
  ['late and early', ['08', '09']],
] as const)
  test(`two schedules of one key that are an hour apart each run once, with replicas that are ${kinds}`, async () => {
    const { join, until, result } = zoneFleet(codes)
    const ran: string[] = []
    const start = (kind: string) => {
      const replica = join(kind, {}, () => void ran.push('first'))
      const options = { cron: '30 3 * * *', timeZone: ZONES[kind], idlePollMs: HOUR / 4 }
      replica.schedule(options, () => void ran.push('second'))
      return replica
    }
    const [before, after] = kinds.match(/early|late/g)
    const first = start(before)
    await until('10T06:30')
    if (kinds.includes('then')) await first.leave()
    start(after)
    await until('11T12:00')
    const started = ['10', '11'].flatMap((day) => hours.map((hour) => `${day}T${hour}:30`))
    assert.deepEqual(await result(), { started, amiss: [] })
    assert.deepEqual(ran, ['first', 'second', 'first', 'second'])
  })

test('a run that outlasts the window of its twin causes no miss', async () => {
  for (const retries of [0, 1]) {
    const { join, until, result } = zoneFleet(codes, { retries, catchUpMs: MINUTE, maxHoldMs: 3 * HOUR })
    join('late')
    join('early', {}, (_lease, _run, self) => self.sleep(70 * MINUTE))
    await until('10T12:00')
    assert.deepEqual(await result(), { started: ['10T08:30'], amiss: [] })
  }
})

test('a sleeping replica waits for a slow history before it repeats a time', async () => {
  const { fleet, join, until, result } = zoneFleet(codes, { idlePollMs: Number.POSITIVE_INFINITY })
  join('late')
  await until('10T06:01')
  join('early')
  await until('10T09:29')
  fleet.intercept = ({ method, name, replica }) =>
    method === 'peekRecord' && name.endsWith('history') && replica.sleep(SECOND / 2)
  await until('10T12:00')
  assert.deepEqual(await result(), { started: ['10T08:30'], amiss: [] })
})

test('a week after the last sign of other data, nothing about it is written', async () => {
  const { fleet, join, until } = zoneFleet(codes, { idlePollMs: Number.POSITIVE_INFINITY })
  const late = join('late')
  await until('10T06:01')
  await late.leave()
  join('early')
  let stored = ''
  fleet.intercept = ({ method, args }) => {
    if (method === 'writeRecord') stored += args[1].value
  }
  const twin = (day: number) => new RegExp(`"twins":\\[[\\d,]*${Date.parse(`2030-01-${day}T09:30Z`)}`)
  await until('18T00:00')
  assert.ok(twin(17).test(stored) && stored.includes('zoneShift'))
  assert.doesNotMatch(stored, /"twin":/)
  stored = ''
  await until('19T00:00')
  assert.ok(stored !== '' && !twin(18).test(stored) && !stored.includes('zoneShift'))
})

test('the twins of a frequent job never push the floor past the present', () => {
  let slots = new SlotRecord('job', [])
  for (let time = SECOND; time < 200 * SECOND; time += SECOND) {
    assert.equal(slots.has(time), false)
    slots.add(time, time)
    slots.addTwin(time + HOUR, time)
    slots = new SlotRecord('job', [slots.encode()])
  }
  assert.ok(slots.twins.has(SECOND + HOUR))
})

test('the twin in a stored entry is not shown as a run if the slot record lists it as used', () => {
  const slot = Date.parse('2030-01-10T08:30Z')
  const wallMs = slot + 2 * HOUR
  const slots = new SlotRecord('job', [
    JSON.stringify({ v: 1, floor: null, times: [slot, slot + HOUR], names: [], retainMs: 24 * HOUR }),
  ])
  const outcomes = (extra: object) => {
    const record = new HistoryRecord('job', [])
    record.putRun({ slot, attempt: 1, outcome: 'succeeded', startedAt: slot, endedAt: slot, ...extra }, slot)
    return statusOf(new HistoryRecord('job', [record.encode('app', wallMs)]), slots, () => false, wallMs).runs.map(
      ({ outcome }) => outcome,
    )
  }
  assert.deepEqual(outcomes({}), ['unrecorded', 'succeeded'])
  assert.deepEqual(outcomes({ twin: slot + HOUR }), ['succeeded'])
})
