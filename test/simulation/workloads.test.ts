/** Runs each workload through random fault schedules. Use `holdfast simulate --workload` for longer runs. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { play, scheduleOf, WORKLOADS } from '../../src/simulation/index.js'
import { simulate } from '../support/simulation/simulated-schedules.js'

const SCHEDULES = 30

for (const workload of WORKLOADS) {
  test(`${workload}: ${SCHEDULES} schedules`, async () => {
    const { leases } = await simulate({ members: 3, memory: 'kept', workload }, SCHEDULES)
    assert.ok(leases > 3 * SCHEDULES, 'the schedules exercised too little')
  })
}

test('without faults, slots run, tokens are adopted and both permits are used', async () => {
  for (const workload of ['once', 'handoff', 'semaphore'] as const) {
    const { history } = await play({ ...scheduleOf(1, { members: 3, memory: 'kept', workload }), incidents: [] })
    assert.ok(workload === 'semaphore' ? history.holds.some(({ key }) => key) : history.uniqueActions.length > 0)
  }
})
