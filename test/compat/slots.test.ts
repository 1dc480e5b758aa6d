/** The previous release and the current version share the slots of `once()`. In virtual time. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { createFleet, DAY, HOUR, MINUTE } from '../support/simulation/fleet.js'
import { codeOf } from './mixed-fleet.js'
import { current, previous, releaseOf, releasesSince } from './versions.js'

const fail = () => Promise.reject(new RangeError())

/** The last release that kept names for only a week, and did not mark their failures. */
const weekly = releaseOf('0.9.5')

async function setup(release = previous) {
  const fleet = createFleet('2030-01-01T00:30Z', { roundTripMs: 2 })
  const caller = async (version) => {
    const replica = fleet.replica({ ownCode: await codeOf(version) })
    return (slot, options = {}, work: (replica) => unknown = () => {}) =>
      fleet.env.runUntil(replica.leases.once('job', { slot, ...options }, () => work(replica)))
  }
  return { fleet, older: await caller(release), newer: await caller(current) }
}

for (const options of [{}, { retry: true }, { history: false }])
  for (const turn of [1, 25, 100])
    test(`with ${JSON.stringify(options)} and turns of ${turn}, neither repeats one of the last 64 slots`, async () => {
      const { fleet, older, newer } = await setup()
      const slotsOf = (n: number) => [`name ${n}`, new Date(n * HOUR)]
      const assertDone = async (n: number) => {
        for (const call of [older, newer])
          for (const slot of slotsOf(n)) assert.equal((await call(slot, options)).reason, 'done', `${slot}`)
      }
      for (let n = 0; n < 200; n++) {
        const call = Math.floor(n / turn) % 2 === 0 ? newer : older
        for (const slot of slotsOf(n)) assert.equal((await call(slot, options)).ran, true)
        await assertDone(Math.max(n - 63, 0))
      }
      await fleet.env.advance(7 * DAY - HOUR)
      for (let n = 200 - 64; n < 200; n++) await assertDone(n)
      assert.ok(!fleet.warnings.includes('HOLDFAST_HISTORY'))
    })

test(`a rewrite by ${previous.name} keeps the 400 days, the short history and the older names`, async () => {
  const { fleet, older, newer } = await setup()
  for (let n = 0; n < 100; n++) await newer(`name ${n}`)
  await older('old')
  for (let n = 0; n < 100; n++) assert.equal((await newer(`name ${n}`)).reason, 'done')
  await newer('new')
  await fleet.env.advance(399 * DAY)
  for (const call of [older, newer]) for (const slot of ['old', 'new']) assert.equal((await call(slot)).reason, 'done')
  assert.equal(await fleet.history(), null)
})

test(`a month that ${weekly.name} has run does not run again after the upgrade`, async () => {
  const { fleet, older, newer } = await setup(weekly)
  await older('2030-01')
  for (let day = 0; day < 30; day++) {
    await fleet.env.advance(DAY)
    assert.equal((await newer('2030-01')).reason, 'done')
  }
})

test('neither repeats a slot that has failed in the other', async () => {
  const { fleet, older, newer } = await setup()
  await assert.rejects(newer('a', {}, fail), RangeError)
  await assert.rejects(older('b', {}, fail), RangeError)
  for (const ms of [MINUTE, 300 * DAY]) {
    await fleet.env.advance(ms)
    for (const slot of ['a', 'b'])
      for (const call of [older, newer]) await assert.rejects(call(slot), { code: 'ERR_LEASE_SLOT_FAILED' })
  }
})

test(`a failure of ${weekly.name} is remembered once the current version has seen it`, async () => {
  const { fleet, older, newer } = await setup(weekly)
  await assert.rejects(older('a', {}, fail), RangeError)
  for (const ms of [MINUTE, 300 * DAY]) {
    await fleet.env.advance(ms)
    await assert.rejects(newer('a'), { code: 'ERR_LEASE_SLOT_FAILED' })
  }
})

for (const release of releasesSince('0.10.0'))
  test(`the outcomes of the names of ${release.name} outlast its history`, async () => {
    const { fleet, older, newer } = await setup(release)
    await assert.rejects(older('failed', {}, fail), RangeError)
    await older('done')
    for (const ms of [MINUTE, 8 * DAY, 300 * DAY]) {
      await fleet.env.advance(ms)
      assert.equal((await newer('done')).reason, 'done')
      await assert.rejects(newer('failed'), { code: 'ERR_LEASE_SLOT_FAILED' })
    }
    assert.deepEqual(fleet.warnings, [])
  })

test(`${previous.name} does not take a success for a death when its history has expired`, async () => {
  for (const isUpgraded of [false, true]) {
    const { fleet, older, newer } = await setup()
    if (isUpgraded) await older('v1')
    await newer('v1')
    await fleet.env.advance(8 * DAY)
    const { leases } = fleet.replica({ ownCode: await codeOf(previous) })
    assert.equal((await fleet.env.runUntil(leases.history('job')))?.problem, undefined)
    assert.equal((await older('v1')).reason, 'done')
    assert.deepEqual(fleet.warnings, [])
    await older('v2', { retainMs: 500 * DAY })
    assert.equal((await newer('v1')).reason, 'done')
  }
})

test(`${previous.name} reads the mark of a success that the history lacks`, async () => {
  const { fleet, older, newer } = await setup()
  await newer('v1', {}, () => {
    fleet.intercept = ({ name }) => name.endsWith('history') && Promise.reject(new Error('disk full'))
  })
  for (const call of [newer, older]) assert.equal((await call('v1')).reason, 'done')
})

test(`${previous.name} shares the attempts of a schedule that has retryDelayMs`, async () => {
  const { fleet } = await setup()
  const options = { cron: '@daily', retries: 3, onError() {} }
  fleet.replica().schedule({ ...options, retryDelayMs: 10 * MINUTE }, fail)
  await fleet.until('2030-01-02T00:05Z')
  fleet.replica({ ownCode: await codeOf(previous) }).schedule(options, fail)
  await fleet.until('2030-01-02T02:00Z')
  assert.deepEqual(
    fleet.starts.map(({ attempt }) => attempt),
    [1, 2, 3, 4],
  )
})
