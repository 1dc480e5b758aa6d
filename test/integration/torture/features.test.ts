/** `npm run soak -- torture-features` covers every kind, and the checks that depend on time. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { launchDeployment } from '../../../lab/torture/deployments/launch.js'
import { judge } from '../../../lab/torture/result.js'
import { runTorture } from '../../../lab/torture/run.js'

test('a schedule and a read-write lease on the heartbeat thread stay safe in a partition', async (t) => {
  const deployment = await launchDeployment('redis', 2_500)
  t.after(() => deployment.end())
  const workloads = ['schedule', 'read-write'] as const
  const history = await runTorture({
    deployment,
    seed: 1,
    cycles: 2,
    faults: ['partition'],
    workloads,
    hasThread: true,
  })
  const result = judge(history)
  const { violations, cycles, schedule, readWrite } = result
  const details = JSON.stringify(result)
  // A busy machine can make a planned time miss its window. That must still be reported.
  assert.deepEqual(
    violations.filter(({ check }) => check !== 'starts'),
    [],
  )
  assert.deepEqual([history.incomplete, cycles], [null, 2])
  assert.ok(schedule && schedule.started > 0 && schedule.started + schedule.reported === schedule.planned, details)
  assert.ok(readWrite && readWrite.overlapping > 0 && readWrite.writes > 0, details)
})
