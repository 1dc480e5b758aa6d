import assert from 'node:assert/strict'
import { test } from 'node:test'
import { checkNames } from '../../../src/verification/conformance/index.js'
import { collect } from './collect.js'
import { wrong } from './wrong-stores.js'

const CHECKS = checkNames.filter((name) => /^expiry: never before|^list: everything/.test(name))
const skip = checkNames.filter((name) => !CHECKS.includes(name)).map((test) => ({ test, reason: 'shows no token' }))

async function runChecks(estimate, fenceEstimates) {
  const show = (holding) => holding && { ...holding, fence: estimate(holding.fence), fenceIsEstimate: true }
  const clients = wrong((right) => ({
    inspect: async (key, call) => show(await right.inspect(key, call)),
    async *list(...args) {
      for await (const holding of right.list(...args)) yield show(holding)
    },
  }))
  const { failed, notes } = await collect(clients, { skip, fenceEstimates })
  return { failed: [...failed.keys()], notes }
}

for (const allowed of [undefined, true, false]) {
  test(`a constant token fails with fenceEstimates: ${allowed}`, async () => {
    assert.equal((await runChecks(() => 424242n, allowed)).failed.length, 2)
  })
}

for (const [allowed, failed, count] of [
  [true, [], 0],
  [false, CHECKS, 0],
  [undefined, [], CHECKS.length],
]) {
  test(`the harness decides about an estimate that follows the grants: ${allowed}`, async () => {
    const result = await runChecks((fence) => fence + 1n, allowed)
    assert.deepEqual([result.failed, result.notes.length], [failed, count])
    for (const note of result.notes) assert.match(note, /^the store shows the token.*Set fenceEstimates/)
  })
}
