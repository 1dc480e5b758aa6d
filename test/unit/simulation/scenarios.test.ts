/** The debate about Redlock, run: what each scenario gives, what it gives without its guard, and that its page tells the same. */
import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { describe, test } from 'node:test'
import type { Store } from '../../../src/index.js'
import { SCENARIOS, type Tampering } from '../../../src/simulation/index.js'

const page = readFileSync(new URL('../../../../docs/concepts/redlock-safety.md', import.meta.url), 'utf8')

describe('each scenario gives what it expects, and twice the same', () => {
  for (const scenario of SCENARIOS) {
    test(scenario.name, async () => {
      const finding = await scenario.run()
      assert.equal(finding.outcome, scenario.expected)
      assert.deepEqual(await scenario.run(), finding)
      const times = finding.moments.map(({ at }) => at)
      assert.deepEqual(
        times,
        times.toSorted((a, b) => a - b),
      )
    })
  }
})

/** Every holder gets the same fence. */
function equalFences(store: Store): Store {
  const fences = new Map<string, bigint>()
  return {
    ...store,
    async acquire(claim, call) {
      const outcome = await store.acquire(claim, call)
      if (outcome.kind !== 'granted') return outcome
      fences.set(claim.owner, outcome.fence)
      return { ...outcome, fence: 7n }
    },
    async renew(held, call) {
      const outcome = await store.renew({ ...held, fence: fences.get(held.owner) ?? held.fence }, call)
      return outcome.kind === 'renewed' ? { ...outcome, fence: held.fence } : outcome
    },
  }
}

/** It says that what it grants lasts for a minute. */
const boasts = (store: Store): Store => ({
  ...store,
  async acquire(claim, call) {
    const outcome = await store.acquire(claim, call)
    return outcome.kind === 'granted' ? { ...outcome, ttlMs: 60_000 } : outcome
  },
})

/** The largest fence of a majority is written back to nobody. */
const noWriteBack = (store: Store): Store => ({
  ...store,
  renew: (held, call) => store.renew({ ...held, fenceFloor: 0n }, call),
})

const tellsNoTime = (store: Store): Store => ({
  ...store,
  async probe(call) {
    const { serverTimeMs: _, ...probe } = await store.probe(call)
    return probe
  },
})

const WITHOUT: readonly (readonly [guard: string, scenario: string, Tampering, outcome: RegExp])[] = [
  ['fences', 'pause-after-check', { member: equalFences }, /quorum .* accepted\. .* server .* accepted\.$/],
  ['the look at the clock', 'pause-before-check', { member: boasts }, /two held it at once/],
  ['the look at the servers’ clocks', 'clock-jump-noticed', { member: tellsNoTime }, /^Two held the key at once/],
  ['the allowance for drift', 'clock-drift', { leases: { driftRatio: 0, marginMs: 0 } }, /At 0\.9 %: yes/],
  ['the delay', 'restart-delayed', { silenceMs: 0 }, /^Two held the key at once/],
  ['the write-back', 'fences-without-consensus', { member: noWriteBack }, /the fences did not/],
  ['fences', 'random-token-latecomer', { member: equalFences }, /by fence the old holder is accepted/],
  ['fences', 'order-of-use', { member: equalFences }, /accepted both/],
  ['a TTL', 'no-automatic-release', { leases: { ttlMs: 2 ** 31 - 1 } }, /^With a TTL the next one still waited/],
  ['the lock delay', 'lock-delay', { leases: { lockDelayMs: 0 } }, /with one it came while another held the key/],
]

describe('control: without its guard a scenario gives something else', () => {
  for (const [guard, name, tampering, expected] of WITHOUT) {
    test(`${name} without ${guard}`, async () => {
      const scenario = SCENARIOS.find((each) => each.name === name)
      assert.match((await scenario?.run(tampering))?.outcome ?? '', expected)
    })
  }
})

test('docs/concepts/redlock-safety.md has the command and the outcome of every scenario, and of no other', () => {
  const names = [...page.matchAll(/^holdfast simulate --scenario (\S+)$/gm)].map(([, name]) => name)
  assert.deepEqual(
    names,
    SCENARIOS.map(({ name }) => name),
  )
  const missing = SCENARIOS.filter(({ expected }) => !page.includes(expected))
  assert.deepEqual(
    missing.map(({ name }) => name),
    [],
  )
})
