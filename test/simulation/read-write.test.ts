/** Mutation tests for the `readers-and-writers` scenario. The unit tests run it on the unmodified code. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { mutate } from '../support/simulation/mutants.js'

const MUTANTS = [
  ['readers ignore the key', 'readers', 'holding.label === PASSING_READER', 'true', /Somebody was starved/],
  ['a writer omits a slot', 'writer', 'slotKeys(call.key)', 'slotKeys(call.key).slice(1)', /A writer overlapped/],
] as const

for (const [name, file, from, to, expected] of MUTANTS) {
  test(`the scenario detects: ${name}`, async (t) => {
    const { simulation, end } = await mutate([{ file: `patterns/read-write/${file}.js`, from, to }])
    t.after(end)
    const scenario = simulation.SCENARIOS.find((each) => each.name === 'readers-and-writers')
    assert.match((await scenario.run()).outcome, expected)
  })
}
