/** A fixed sample of `npm run soak -- swarm`. These seeds draw unequal workers, long timeouts and no server fault. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { slowTest } from '../../support/host/sample.js'
import { sample } from '../../support/torture/swarm.js'

for (const [kind, seed] of [
  ['redis', 356],
  ['postgres', 289],
] as const) {
  slowTest(`a drawn round on ${kind} passes`, async (t) => {
    const { verdict, report, history } = await sample(t, kind, seed)
    assert.equal(verdict, 'pass', report)
    assert.ok(history.holds.length > 0, report)
  })
}

test('a round with skewed wall clocks passes', async (t) => {
  const { verdict, report, history, plan } = await sample(t, 'redis', 10)
  assert.deepEqual(plan.clockSkewsMs, [89_625, 90_000, 90_375])
  assert.equal(verdict, 'pass', report)
  assert.ok(
    history.holds.some(({ workload, slot }) => workload === 'once' && slot !== undefined),
    report,
  )
})
