/** Runs each workload through random fault schedules. Use `holdfast simulate --workload` for longer runs. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { play, scheduleOf, WORKLOADS } from '../../lab/simulation/index.js'
import { runInWorker } from '../support/processes/run-in-worker.js'

const SIMULATION = new URL('../../lab/simulation/index.js', import.meta.url)
/** This includes the seeds that catch the mutants of the patterns. */
const SCHEDULES = 20

for (const workload of [...WORKLOADS, 'reentrant'] as const) {
  const selection = workload === 'reentrant' ? { reentrant: true } : { workload }
  test(`${workload}: ${SCHEDULES} schedules`, async () => {
    const { leases, failures } = await runInWorker(
      SIMULATION,
      'campaign',
      { members: 3, memory: 'kept', ...selection },
      1,
      SCHEDULES,
    )
    assert.deepEqual(failures, [])
    assert.ok(leases > 3 * SCHEDULES, 'the schedules exercised too little')
  })
}

test('nested calls join the enclosing lease and write with its fence', async () => {
  const schedule = scheduleOf(1, { members: 3, memory: 'kept', reentrant: true })
  const { writes, holds } = (await play({ ...schedule, incidents: [] })).history
  assert.ok(writes.length > 0 && writes.every((write) => holds.some(({ fence }) => fence === write.fence)))
})

test('without faults, slots run, tokens are adopted and both permits are used', async () => {
  for (const workload of ['once', 'handoff', 'semaphore'] as const) {
    const { history } = await play({ ...scheduleOf(1, { members: 3, memory: 'kept', workload }), incidents: [] })
    assert.ok(workload === 'semaphore' ? history.holds.some(({ key }) => key) : history.uniqueActions.length > 0)
  }
})
