/** The short form of `npm run soak -- partitions`. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { launchDeployment } from '../../../lab/torture/deployments/launch.js'
import type { FaultName, Kind, ReplicationMode } from '../../../lab/torture/names.js'
import { judge } from '../../../lab/torture/result.js'
import { runTorture } from '../../../lab/torture/run.js'

const TTL_MS = 3_000
const LATENCY_MS = 60

/** With `unlimited`, the run is also a control: the harness must see the two holders that nothing can prevent. */
export function testPartition(
  kind: Kind,
  mode: ReplicationMode,
  overlap: 'none' | 'limited' | 'unlimited',
  faults: readonly FaultName[] = ['isolate-primary'],
): void {
  test(`${kind}, ${mode}, ${faults.join(', ')}: the majority works, and the overlap is ${overlap}`, async (t) => {
    const deployment = await launchDeployment(kind, TTL_MS, () => undefined, mode)
    t.after(() => deployment.end())
    const history = await runTorture({
      ...{ deployment, seed: 1, cycles: faults.length, faults, workloads: ['lease'] },
      latencyMs: [LATENCY_MS, LATENCY_MS, LATENCY_MS],
    })
    const { verdict, reason, violations, partitions = [], fenced } = judge(history)
    const details = JSON.stringify({ reason, violations, partitions }, null, 2)
    assert.equal(verdict, 'pass', details)
    assert.equal(partitions.length, faults.filter((name) => name !== 'stalled-replica').length)
    for (const { keptLease, overlapMs, newHolderMs } of partitions) {
      assert.notEqual(newHolderMs, null, details)
      assert.equal(keptLease, overlap === 'unlimited', details)
      if (overlap !== 'limited') assert.equal(overlapMs > 0, overlap === 'unlimited', details)
    }
    if (kind !== 'mysql') assert.equal(fenced.lost, 0)
  })
}
