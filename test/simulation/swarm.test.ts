/** A fixed sample of `npm run soak -- swarm-simulation`, and of its mutants. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { runInWorker } from '../support/processes/run-in-worker.js'
import { FAULTS, PATTERNS, STORES } from '../support/swarm-simulation/choices.js'
import { MUTANTS } from '../support/swarm-simulation/mutants.js'
import type { Report } from '../support/swarm-simulation/swarm.js'

const SEEDS = 200
const MUTANT_LIMIT = 300
const support = (name: string) => new URL(`../support/swarm-simulation/${name}.js`, import.meta.url)

test('drawn stores, patterns, options and faults keep every promise', async () => {
  const { failures, coverage } = await runInWorker<Report>(support('swarm'), 'runSwarm', { first: 1, seeds: SEEDS })
  assert.deepEqual(failures, [], 'repeat one with: npm run soak -- swarm-simulation --seed N')
  const missing = (section: string, names: readonly string[]) => names.filter((name) => !coverage[section][name])
  assert.deepEqual(missing('Seeds by store', STORES), [])
  assert.deepEqual(missing('Seeds by fault', FAULTS), [])
  assert.deepEqual(missing('Leases by pattern', Object.keys(PATTERNS)), ['pause', 'trigger', 'leaders', 'revoke'])
})

test("a replica's last report does not use the store after close() has given up on it", async () => {
  for (const first of [1120, 4618]) {
    const { failures } = await runInWorker<Report>(support('swarm'), 'runSwarm', { first, seeds: 1 })
    assert.deepEqual(failures, [])
  }
})

test('each check finds a mutant', async () => {
  const names = MUTANTS.filter((each, index) => MUTANTS.findIndex(({ promise }) => promise === each.promise) === index)
  const found = await runInWorker(
    support('mutants'),
    'findMutants',
    names.map(({ name }) => name),
    MUTANT_LIMIT,
  )
  assert.deepEqual(
    names.map(({ name }) => name).filter((name) => !found[name]),
    [],
  )
})
