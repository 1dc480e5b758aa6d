/** The torture harness catches stores with known defects. */
import assert from 'node:assert/strict'
import { describe, test } from 'node:test'
import { violationsSoFar } from '../../../lab/torture/checks.js'
import { launchDeployment } from '../../../lab/torture/deployments/launch.js'
import type { CheckName } from '../../../lab/torture/history.js'
import type { FaultName } from '../../../lab/torture/names.js'
import { judge } from '../../../lab/torture/result.js'
import { runTorture } from '../../../lab/torture/run.js'
import type { Defect } from '../../support/torture/broken-worker.js'

const program = new URL('../../support/torture/broken-worker.js', import.meta.url)
const CASES: readonly [Defect, FaultName, CheckName[]][] = [
  ['unconditional release', 'pause-holder', ['exclusion']],
  ['no grace period', 'restart-empty', ['exclusion']],
  ['repeated fence', 'pause-holder', ['fences', 'updates']],
]

describe('a broken store is caught', { concurrency: true }, () => {
  for (const [defect, fault, checks] of CASES) {
    test(defect, async (t) => {
      const deployment = await launchDeployment('redis', 2_500)
      t.after(() => deployment.end())
      const caught = new AbortController()
      const history = await runTorture({
        deployment,
        seed: 1,
        cycles: 10,
        faults: [fault],
        workloads: ['lease'],
        worker: { program, args: [defect] },
        signal: caught.signal,
        onCycle: (_step, soFar) => soFar.cycles.length > 0 && violationsSoFar(soFar) > 0 && caught.abort(),
      })
      const { verdict, violations, cycles } = judge(history)
      t.diagnostic(`cycle ${cycles}: ${violations[0]?.message}`)
      assert.equal(verdict, 'fail')
      for (const name of checks)
        assert.ok(
          violations.some(({ check }) => check === name),
          JSON.stringify(violations),
        )
    })
  }
})
