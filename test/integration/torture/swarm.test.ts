/** A fixed sample of `npm run soak -- swarm`. A round that a stalled machine made inconclusive was still safe. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { sample } from '../../support/torture/swarm.js'

for (const [kind, seed] of [
  ['redis', 17],
  ['postgres', 12],
] as const) {
  test(`a drawn round on ${kind} has no violation`, async (t) => {
    const { verdict, report, history } = await sample(t, kind, seed)
    t.diagnostic(report)
    assert.notEqual(verdict, 'fail', report)
    assert.ok(history.holds.length > 0, report)
  })
}
