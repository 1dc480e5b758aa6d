/** The `plannedAt` of a trigger identifies its work. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { createFleet, DAY, HOUR, MINUTE } from '../../support/simulation/fleet.js'

const START = Date.parse('2030-01-01T01:00Z')

async function setup() {
  const fleet = createFleet('2030-01-01T00:59Z')
  fleet.replica().schedule({ cron: '0 2 * * *' })
  await fleet.until(START)
  const request = (options = {}, skewMs = 0) =>
    fleet
      .replica({ skewMs })
      .leases.triggerJob('job', { waitMs: 5 * MINUTE, ...options })
      .then(({ plannedAt }) => +plannedAt)
  const trigger = (options = {}, skewMs = 0) => fleet.env.runUntil(request(options, skewMs))
  const ran = () => fleet.starts.map(({ plannedAt }) => plannedAt)
  return { fleet, request, trigger, ran }
}

test('triggers that are requested in one millisecond run with different times', async () => {
  const { fleet, request, ran } = await setup()
  const times = await fleet.env.runUntil(Promise.all([request(), request(), request(), request()]))
  assert.equal(new Set(times).size, 4)
  assert.deepEqual(ran(), times.toSorted())
  assert.ok(times.every((time) => time > START && time <= fleet.now()))
})

for (const laterMs of [3 * MINUTE, DAY / 2])
  test(`a host that is ${laterMs} ms behind avoids a time that has left the queue and the history`, async () => {
    const { fleet, trigger } = await setup()
    const first = await trigger()
    for (let day = 1; day <= 12; day++) await trigger({ plannedAt: new Date(START - day * DAY) })
    await fleet.until(START + laterMs)
    assert.ok((await fleet.history()).runs.every(({ slot }) => +slot !== first))
    assert.ok((await trigger({}, -laterMs)) > first)
  })

test('a host that is a minute ahead keeps its time to itself', async () => {
  const { fleet, trigger } = await setup()
  const first = await trigger({}, MINUTE)
  await fleet.until(START + MINUTE)
  assert.ok((await trigger()) > first)
})

test('a clock that was a year ahead does not date later triggers', async () => {
  const { fleet, request, trigger } = await setup()
  await trigger({}, 365 * DAY)
  await fleet.until(START + 10 * MINUTE)
  const times = await fleet.env.runUntil(Promise.all([request(), request()]))
  assert.deepEqual(times.map((time) => time - START - 10 * MINUTE).sort(), [1, 2])
})

test('a trigger at a planned time does not get that time', async () => {
  const { fleet, trigger, ran } = await setup()
  await fleet.until(START + HOUR)
  await trigger()
  assert.deepEqual(ran(), [START + HOUR, START + HOUR + 1])
})

test('a time that is named stays as it is, however often, and no other trigger gets it', async () => {
  const { fleet, trigger, ran } = await setup()
  const named = [START, START, START + 2 * MINUTE + 7, START + 2 * MINUTE + 7]
  for (const time of named) assert.equal(await trigger({ plannedAt: new Date(time) }), time)
  await fleet.until(named[3])
  await trigger()
  assert.deepEqual(ran(), [...named, named[3] + 1])
})
