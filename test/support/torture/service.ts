/** The short form of `npm run soak -- service`: one lasting fault on one store, at a round trip of 60 ms. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { workChart } from '../../../lab/cli/torture/service-summary.js'
import { launchDeployment } from '../../../lab/torture/deployments/launch.js'
import type { FaultName, LaunchKind } from '../../../lab/torture/names.js'
import { judge } from '../../../lab/torture/result.js'
import { runTorture } from '../../../lab/torture/run.js'
import { DEFAULTS } from '../../../src/index.js'

const LATENCY_MS = 60

/** The tables get the full load, because their batching depends on it. A lighter one saves CPU time on the others. */
export function testService(kind: LaunchKind, fault: FaultName): void {
  test(`${kind}: the service works at ${LATENCY_MS} ms, before and after ${fault}`, async (t) => {
    const deployment = await launchDeployment(kind, DEFAULTS.ttlMs, () => undefined)
    t.after(() => deployment.end())
    const history = await runTorture({
      ...{ deployment, seed: 1, cycles: 1, faults: [fault], isService: true },
      latencyMs: [LATENCY_MS, LATENCY_MS, LATENCY_MS],
      callsPerSecond: kind.endsWith('table') ? 50 : 10,
      sparePeriods: 4,
    })
    const { verdict, reason, violations, service } = judge(history)
    assert.ok(service)
    const details = [reason, ...[...violations, ...service.periods].map((each) => JSON.stringify(each))]
    assert.equal(verdict, 'pass', [...details, ...workChart(service)].join('\n'))
    assert.deepEqual(
      service.periods.map((period) => period.fault),
      [null, fault],
    )
    assert.ok(service.periods.every(({ medianCallMs }) => (medianCallMs ?? 0) >= LATENCY_MS))
  })
}
