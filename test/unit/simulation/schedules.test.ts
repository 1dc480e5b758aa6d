/** A short simulation. The simulation tier runs many more schedules. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { simulate } from '../../support/simulation/simulated-schedules.js'

test('300 random fault schedules never have two holders at once', async () => {
  const { leases, refused, overlaps } = await simulate({ members: 3, memory: 'lost' }, 300)
  assert.ok(leases > 1_500 && refused > 0, 'the schedules exercised too little')
  assert.equal(overlaps, 0)
})
