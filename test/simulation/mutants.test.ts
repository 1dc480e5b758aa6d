/**
 * Does the simulator see anything? Each guard is taken away in a copy of the shipped code, and the check that is meant for it must notice,
 * within so many schedules, while the right code passes the same ones (`schedules.test.ts`).
 */
import assert from 'node:assert/strict'
import { describe, test } from 'node:test'
import { runInWorker } from '../support/run-in-worker.js'
import { type Hunted, MUTANTS } from '../support/simulation/mutant-list.js'

const LIMIT = 10_000

describe('with a guard taken away', () => {
  for (const { name, check } of MUTANTS) {
    test(`${check} notices: ${name}`, async (t) => {
      const list = new URL('../support/simulation/mutant-list.js', import.meta.url)
      const { after, message, others } = await runInWorker<Hunted>(list, 'hunt', name, LIMIT)
      assert.ok(message, `${after} schedules have not shown it; others noticed: ${others.join(', ') || 'none'}`)
      t.diagnostic(`after ${after} schedules: ${message}`)
    })
  }
})
