/** A schedule says that its store is failing long before its job is due. In virtual time. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { StoreError, StoreUnsafeError } from '../../../src/index.js'
import { createFleet, MINUTE, SECOND } from '../../support/simulation/fleet.js'

const START = '2030-01-01T12:00:00Z'
const NIGHTLY = { cron: '0 2 * * *' }
const alarms = ({ warnings, messages }) => messages.filter((_, i) => warnings[i] === 'HOLDFAST_STORE_FAILING')
const refuse = (error: Error, only?: string) => (call) => (!only || call.method === only) && Promise.reject(error)

const FAULTS = {
  'a wrong password': [refuse(new StoreError('wrong password', 'none')), /wrong password/],
  'a server that never answers': [() => new Promise(() => {}), /timed out/],
  'a missing privilege': [refuse(new StoreError('permission denied', 'none'), 'writeRecord'), /permission denied/],
  'an unsafe server': [refuse(new StoreUnsafeError('evicts keys'), 'acquire'), /evicts keys/],
}

for (const [name, [fault, cause]] of Object.entries(FAULTS)) {
  for (const options of [NIGHTLY, { ...NIGHTLY, idlePollMs: Number.POSITIVE_INFINITY }])
    test(`${name} warns every ten minutes until fixed${options.idlePollMs ? ', also asleep' : ''}`, async () => {
      const fleet = createFleet(START)
      fleet.intercept = fault
      fleet.replica({ hasSteadyWall: false }).schedule(options)
      await fleet.env.advance(8 * SECOND)
      assert.deepEqual(alarms(fleet), [])
      await fleet.env.advance(4 * SECOND)
      assert.match(alarms(fleet).join('\n'), /^No scheduled job can run.*$/)
      assert.match(alarms(fleet)[0], cause)
      await fleet.env.advance(9.5 * MINUTE)
      assert.equal(alarms(fleet).length, 1)
      await fleet.env.advance(11 * MINUTE)
      assert.equal(alarms(fleet).length, 3)
      fleet.intercept = () => {}
      await fleet.env.advance(30 * MINUTE)
      assert.equal(alarms(fleet).length, 3)
    })

  test(`${name} warns if the job is already registered, and if it begins later`, async () => {
    const fleet = createFleet(START)
    fleet.replica({ hasSteadyWall: false }).schedule(NIGHTLY)
    await fleet.env.advance(5 * MINUTE)
    fleet.intercept = fault
    fleet.replica({ hasSteadyWall: false }).schedule(NIGHTLY)
    await fleet.env.advance(75 * SECOND)
    assert.equal(alarms(fleet).length, 2)
  })
}

test('1,000 schedules share one warning', async () => {
  const fleet = createFleet(START)
  fleet.store = 'down'
  const { schedule } = fleet.replica()
  for (let job = 0; job < 1_000; job++) schedule(NIGHTLY, undefined, `job ${job}`)
  await fleet.env.advance(70 * SECOND)
  assert.deepEqual(fleet.warnings, ['HOLDFAST_HISTORY', 'HOLDFAST_STORE_FAILING'])
})

test('jobs that become due on a failing store share one warning that they cannot start', async () => {
  const fleet = createFleet('2030-01-01T01:59:55Z')
  fleet.store = 'down'
  const { schedule } = fleet.replica()
  for (let job = 0; job < 50; job++) schedule(NIGHTLY, undefined, `job ${job}`)
  await fleet.env.advance(30 * SECOND)
  assert.deepEqual(fleet.warnings, ['HOLDFAST_HISTORY', 'HOLDFAST_SCHEDULE_RETRY', 'HOLDFAST_STORE_FAILING'])
})

test('short outages, a restart grace period and a stopped schedule do not warn', async () => {
  const fleet = createFleet(START)
  const job = fleet.replica({ hasSteadyWall: false }).schedule(NIGHTLY)
  const play = async (state: typeof fleet.store, ms: number) => {
    fleet.store = state
    await fleet.env.advance(ms)
  }
  for (let outages = 0; outages < 30; outages++) {
    await play('down', 6 * SECOND)
    await play('up', 17 * SECOND)
  }
  await play('grace', 3 * MINUTE)
  await fleet.env.runUntil(job.stop())
  await play('down', 11 * MINUTE)
  assert.deepEqual(alarms(fleet), [])
})
