/** A fixed sample of `npm run soak -- swarm-simulation --fleets`. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { IS_SAMPLE } from '../support/host/sample.js'
import { runInWorker } from '../support/processes/run-in-worker.js'

const SEEDS = new URL('../support/swarm-simulation/fleet-seeds.js', import.meta.url)

test('through faults and changing lists, no key has two owners, and the keys end evenly spread', async () => {
  const failures = await runInWorker(SEEDS, 'runFleets', { first: 1, seeds: IS_SAMPLE ? 8 : 100 })
  assert.deepEqual(failures, [], 'repeat one with: npm run soak -- swarm-simulation --fleets --first N --seeds 1')
})

test('control: a store that does not exclude is noticed', async () => {
  assert.ok((await runInWorker<string[]>(SEEDS, 'playWithoutExclusion', 1)).includes('two owners'))
})
