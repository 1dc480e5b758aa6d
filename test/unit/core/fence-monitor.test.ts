import assert from 'node:assert/strict'
import { test } from 'node:test'
import { FenceMonitor } from '../../../src/core/fence-monitor.js'

const WALL_MS = 1_800_000_000_000.5
const NOW = 1_800_000_000_000_000n
const AHEAD = NOW + 2n ** 36n

function setup() {
  const monitor = new FenceMonitor()
  const warnings = []
  const options = { environment: { clock: { wall: () => WALL_MS } }, warn: (...args) => warnings.push(args.join(' ')) }
  let time = 0
  const grant = (key, fence, sentAt = ++time) => monitor.onGrant(key, { fence, sentAt, receivedAt: ++time }, options)
  return { grant, warnings }
}

for (const [name, fence] of Object.entries({ repeats: AHEAD + 5n, falls: AHEAD + 1n, 'returns to the clock': NOW }))
  test(`a token that ${name} is reported with the highest one`, () => {
    const { grant, warnings } = setup()
    for (const each of [NOW, AHEAD, AHEAD + 5n]) grant('k', each)
    assert.deepEqual(warnings, [])
    grant('k', fence)
    assert.match(warnings.join(), new RegExp(`^HOLDFAST_FENCE_WENT_BACK .*"k" is ${fence}.*${AHEAD + 5n}.*fenceFloor`))
  })

test('a revision that falls is reported, also if a floor has put it near the clock', () => {
  for (const offset of [0n, NOW]) {
    const { grant, warnings } = setup()
    for (const revision of [2n, 42n, 4n]) grant('k', offset + revision)
    assert.equal(warnings.length, 1)
  }
})

test('other keys, overtaken responses and stores without tokens are not reported', () => {
  const { grant, warnings } = setup()
  grant('k', AHEAD)
  grant('without a floor', NOW)
  grant('k', AHEAD - 1n, 0)
  grant('unfenced', 0n)
  grant('unfenced', 0n)
  assert.deepEqual(warnings, [])
})

test('a key in use is remembered among many others, and an idle one is forgotten', () => {
  const { grant, warnings } = setup()
  grant('idle', AHEAD)
  for (let i = 0; i < 10_000; i++) grant(i % 1_000 === 0 ? 'busy' : `order:${i}`, AHEAD + BigInt(i))
  grant('idle', NOW)
  assert.deepEqual(warnings, [])
  grant('busy', NOW)
  assert.equal(warnings.length, 1)
})
