/** Shutdowns and triggers of a job that also has replicas of the previous release. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { MINUTE } from '../support/simulation/fleet.js'
import { DUE, scriptedJob } from '../support/simulation/shutdowns.js'
import { mixedFleet } from './mixed-fleet.js'
import { current, previous } from './versions.js'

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
  return { fleet, deploy, ...job }
}

test(`${previous.name} reads the shutdown of a last attempt, and leaves the next one to a new replica`, async () => {
  const { fleet, deploy, attempts } = await setup('fail close')
  await deploy(current)
  await deploy(previous)
  const { leases } = await deploy(previous, { retries: 5 })
  const again = await fleet.env.runUntil(leases.once('job', { slot: new Date(DUE), waitMs: MINUTE }, () => {}))
  assert.deepEqual([again.ran, attempts(), await fleet.outcomes()], [false, [1, 2], ['lost', 'failed']])
  await deploy(current)
  await deploy(previous)
  assert.deepEqual(
    [attempts(), await fleet.outcomes()],
    [
      [1, 2, 3],
      ['succeeded', 'lost', 'failed'],
    ],
  )
})

test(`${previous.name} does not repeat a last attempt that has crashed, and reports it`, async () => {
  const { deploy, attempts, alerts } = await setup('fail die')
  await deploy(current)
  await deploy(previous)
  await deploy(previous, { retries: 5 })
  await deploy(current)
  assert.deepEqual([attempts(), alerts], [[1, 2], ['unknown 2']])
})

test(`a shutdown of ${previous.name} costs no retry`, async () => {
  const { deploy, attempts, alerts } = await setup('close fail')
  await deploy(previous)
  await deploy(current)
  assert.deepEqual([attempts(), alerts], [[1, 2, 3], []])
})

test(`a last attempt that ${previous.name} has run is final, because its guards accepted writes`, async () => {
  const { deploy, attempts, alerts } = await setup('close close')
  await deploy(current)
  await deploy(previous)
  await deploy(current)
  assert.deepEqual([attempts(), alerts], [[1, 2], ['lost 2']])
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
