/** Fences over real servers that lose their memory one after the other. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { fencesOverRestarts } from '../../support/quorum-fences.js'

test('fences grow, and no two hold, while three members in turn come back empty', async (t) => {
  const { turns, restarts, overlaps, fencesOutOfOrder, errors } = await fencesOverRestarts({ turns: 300, restarts: 3 })
  t.diagnostic(`${turns} leases, ${restarts} restarts, ${errors.length} errors`)
  assert.deepEqual([overlaps, fencesOutOfOrder], [[], []])
})
