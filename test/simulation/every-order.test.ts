/** Explores every interleaving of a few events. `npm run soak -- every-order` searches deeper. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { Explored, Scope } from '../../lab/simulation/index.js'
import { runInWorker } from '../support/processes/run-in-worker.js'
import { mutate } from '../support/simulation/mutants.js'

const SIMULATION = new URL('../../lab/simulation/index.js', import.meta.url)
const TWO_ON_THREE: Scope = { processes: 2, members: 3, rounds: 1, depth: 6, mishaps: 0 }

for (const [what, scope, ways] of [
  ['every order of the first 6 messages', TWO_ON_THREE, 700],
  ['two rounds each', { ...TWO_ON_THREE, rounds: 2, depth: 5 }, 300],
  ['one lost message, restart or expiry among the first 4 events', { ...TWO_ON_THREE, depth: 4, mishaps: 1 }, 1_000],
] as const) {
  test(`two processes on three servers, ${what}: no overlaps, increasing tokens`, async (t) => {
    const { violation, ...explored } = await runInWorker<Explored>(SIMULATION, 'everyOrder', scope)
    assert.equal(violation, null, JSON.stringify(violation, null, 2))
    assert.ok(explored.ways > ways && explored.leases > explored.ways / 2, JSON.stringify(explored))
    t.diagnostic(JSON.stringify(explored))
  })
}

test('control: a server that grants a held key is detected, with a trace', async () => {
  const edit = { file: 'stores/memory.js', from: 'row.owner === claim.owner && !row.revoked', to: '!row.revoked' }
  const { module, end } = await mutate([edit])
  try {
    const { violation } = await runInWorker<Explored>(module, 'everyOrder', TWO_ON_THREE)
    assert.match(violation?.message ?? '', /acquired the key while . held it/)
    assert.ok((violation?.steps.length ?? 0) > 3)
  } finally {
    end()
  }
})
