/** Shutdowns and triggers of a job beside the previous release, and after an upgrade. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { MINUTE } from '../support/simulation/fleet.js'
import { DUE, scriptedJob } from '../support/simulation/shutdowns.js'
import { mixedFleet } from './mixed-fleet.js'
import { BOTH_ORDERS, current, handovers, previous, releaseOf } from './versions.js'

/** The last release that did not count shutdowns in the history. */
const uncounted = releaseOf('0.10.0')

async function setup(script: string) {
  const { fleet, upgrade } = await mixedFleet(current)
  const job = scriptedJob(fleet, script, { retries: 1 }, { replaces: false })
  await fleet.until(DUE - MINUTE)
  /** Starts a replica, and gives it time for what it can do. */
  const deploy = async (version, options = {}) => {
    await upgrade(version)
    const replica = job.boot(options)
    await fleet.until(fleet.now() + 4 * MINUTE)
    return replica
  }
  return { fleet, deploy, upgrade, ...job }
}

for (const [first, second] of handovers('0.11.0'))
  test(`${second.name} repeats the last attempt after a shutdown of ${first.name}, but not in once()`, async () => {
    const { fleet, deploy, attempts, upgrade } = await setup('fail close')
    await deploy(first)
    await upgrade(second)
    const { leases } = fleet.replica()
    const again = await fleet.env.runUntil(leases.once('job', { slot: new Date(DUE), waitMs: MINUTE }, () => {}))
    assert.deepEqual([again.ran, attempts(), await fleet.outcomes()], [false, [1, 2], ['lost', 'failed']])
    await deploy(second)
    await deploy(second, { retries: 5 })
    assert.deepEqual(attempts(), [1, 2, 3])
    assert.deepEqual(await fleet.outcomes(), ['succeeded', 'lost', 'failed'])
  })

test(`${previous.name} does not repeat a last attempt that has crashed, and reports it`, async () => {
  const { deploy, attempts, alerts } = await setup('fail die')
  await deploy(current)
  await deploy(previous)
  await deploy(previous, { retries: 5 })
  await deploy(current)
  assert.deepEqual([attempts(), alerts], [[1, 2], ['unknown 2']])
})

for (const [first, second] of handovers('0.10.0'))
  test(`a shutdown of ${first.name} costs no retry in ${second.name}`, async () => {
    const { deploy, attempts, alerts } = await setup('close fail')
    await deploy(first)
    await deploy(second)
    assert.deepEqual([attempts(), alerts], [[1, 2, 3], []])
  })

test(`a last attempt that ${uncounted.name} has run is final, because its guards accepted writes`, async () => {
  const { deploy, attempts, alerts } = await setup('fail close')
  await deploy(uncounted)
  await deploy(current)
  assert.deepEqual([attempts(), alerts], [[1, 2], ['lost 2']])
})

for (const order of BOTH_ORDERS)
  test(`${order[1].name} adds to the shutdowns that ${order[0].name} has counted`, async () => {
    const { deploy, attempts, alerts } = await setup('close close fail')
    for (const version of [...order, order[0]]) await deploy(version)
    assert.deepEqual([attempts(), alerts], [[1, 2, 3, 4], []])
  })

test(`a trigger avoids an earlier one's time after ${previous.name} has rewritten the record`, async () => {
  const { fleet, deploy } = await setup('succeed')
  const { leases } = await deploy(current)
  const trigger = async ({ leases }, options = {}) =>
    +(await fleet.env.runUntil(leases.triggerJob('job', { waitMs: MINUTE, ...options }))).plannedAt
  const behind = fleet.replica({ skewMs: -10 * MINUTE })
  const requestedAt = fleet.now()
  const first = await trigger({ leases })
  const old = await deploy(previous)
  for (let n = 0; n < 12; n++) await trigger(old, { plannedAt: new Date(n) })
  await fleet.until(requestedAt + 10 * MINUTE)
  assert.ok((await trigger(behind)) > first)
})
