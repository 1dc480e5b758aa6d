import assert from 'node:assert/strict'
import { test } from 'node:test'
import { checkNames } from '../../../src/verification/conformance/index.js'
import { collect } from './collect.js'
import { wrong } from './wrong-stores.js'

const CHECKS = checkNames.filter((name) => /^expiry: never before|^list: everything/.test(name))
const skip = checkNames.filter((name) => !CHECKS.includes(name)).map((test) => ({ test, reason: 'shows no token' }))

async function failedChecks(estimate, fenceEstimates) {
  const show = (holding) => holding && { ...holding, fence: estimate(holding.fence), fenceIsEstimate: true }
  const clients = wrong((right) => ({
    inspect: async (key, call) => show(await right.inspect(key, call)),
    async *list(...args) {
      for await (const holding of right.list(...args)) yield show(holding)
    },
  }))
  return [...(await collect(clients, { skip, fenceEstimates })).failed.keys()]
}

for (const allowed of [undefined, true, false]) {
  test(`a constant token fails with fenceEstimates: ${allowed}`, async () => {
    assert.equal((await failedChecks(() => 424242n, allowed)).length, 2)
  })
}

for (const [allowed, failed, warnings] of [
  [true, [], []],
  [false, CHECKS, []],
  [undefined, [], ['HOLDFAST_FENCE_ESTIMATE']],
]) {
  test(`the harness decides about an estimate that follows the grants: ${allowed}`, async (t) => {
    const codes = []
    t.mock.method(process, 'emitWarning', (_, { code }) => codes.push(code))
    assert.deepEqual(await failedChecks((fence) => fence + 1n, allowed), failed)
    assert.deepEqual(codes, warnings)
  })
}
