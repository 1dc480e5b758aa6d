/** What a quorum shows when its members have different tokens. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { describeHolding, formatHoldingTable, holdingToJson } from '../../../src/cli/output/holdings.js'
import { mergeHoldings } from '../../../src/stores/quorum/holdings.js'

const grant = (fence, heldForMs, label = 'holder') => ({
  namespace: 'default',
  key: 'k',
  state: 'held',
  fence,
  label,
  heldForMs,
})
const merge = (holdings, isFenced = true) =>
  mergeHoldings(holdings, { members: { all: [1, 2, 3], majority: 2 }, isFenced })

for (const [name, holdings, fenceIsEstimate] of [
  ['equal tokens', [grant(5n, 900), grant(5n, 900), grant(5n, 100)], undefined],
  ['a member without the lease', [grant(5n, 900), grant(5n, 900), null], true],
  ['a silent member, which may have granted a higher token', [grant(5n, 900), grant(5n, 900)], true],
  ['simultaneous grants', [grant(4n, 900), grant(4n, 890), grant(5n, 860)], true],
  ['a late grant', [grant(5n, 900), grant(5n, 900), grant(9n, 600)], true],
  ['a late grant that completed the majority', [grant(4n, 900), grant(5n, 300)], true],
  ["a contender's vote", [grant(5n, 900), grant(5n, 900), grant(9n, 0, 'contender')], true],
  ["a contender's simultaneous vote", [grant(5n, 9), grant(5n, 9), grant(9n, 9, 'contender')], true],
  ["a contender's equal token", [grant(5n, 9, 'contender'), grant(5n, 9), grant(5n, 9)], undefined],
  ['a leftover', [grant(1n, 5_000, 'earlier'), grant(5n, 900), grant(5n, 900)], true],
  ['members that report no age', [grant(4n, 900), grant(4n, undefined), grant(5n, undefined)], true],
]) {
  test(`${name}: the holder's token is shown, in any order of members`, () => {
    for (const merged of [merge(holdings), merge(holdings.toReversed())])
      assert.deepEqual([merged.fence, merged.label, merged.fenceIsEstimate], [5n, 'holder', fenceIsEstimate])
  })
}

test("without fencing, even a token that all members have is not the holder's", () => {
  assert.equal(merge([grant(5n, 900), grant(5n, 900), grant(5n, 900)], false).fenceIsEstimate, true)
})

test('the CLI marks an estimate, and keeps the column of `ls` a number', () => {
  const merged = merge([grant(5n, 900), grant(5n, 900), grant(9n, 0)])
  assert.match(formatHoldingTable([merged]), /^k +5 +held/m)
  assert.match(describeHolding(merged), /fence 5 \(estimate\)/)
  const { fence, fenceIsEstimate } = holdingToJson(merged, 0)
  assert.deepEqual([fence, fenceIsEstimate], ['5', true])
})
