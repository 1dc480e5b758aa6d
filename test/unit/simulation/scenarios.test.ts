/** Checks the outcome of each Redlock scenario, with and without its safeguard, and against the documentation. */
import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { describe, test } from 'node:test'
import { SCENARIOS, type Tampering } from '../../../lab/simulation/index.js'
import { REDLOCK_SCENARIOS } from '../../../lab/simulation/scenarios/index.js'
import type { Store } from '../../../src/index.js'

const readPage = (path: string) => readFileSync(new URL(`../../../../docs/${path}`, import.meta.url), 'utf8')

describe('each scenario is deterministic and has its expected outcome', () => {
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

/** Reports a TTL of one minute for every grant. */
const overstateTtl = (store: Store): Store => ({
  ...store,
  async acquire(claim, call) {
    const outcome = await store.acquire(claim, call)
    return outcome.kind === 'granted' ? { ...outcome, ttlMs: 60_000 } : outcome
  },
})

/** Disables the write-back of the highest fencing token. */
const noWriteBack = (store: Store): Store => ({
  ...store,
  renew: (held, call) => store.renew({ ...held, fenceFloor: 0n }, call),
})

const hideServerTime = (store: Store): Store => ({
  ...store,
  async probe(call) {
    const { serverTimeMs: _, ...probe } = await store.probe(call)
    return probe
  },
})

const CONTROLS: readonly (readonly [guard: string, scenario: string, Tampering, outcome: RegExp])[] = [
  ['fences', 'pause-after-check', { member: equalFences }, /quorum .* accepted\. .* server .* accepted\.$/],
  ['the expiry check', 'pause-before-check', { member: overstateTtl }, /accepted the expired grants/],
  ['the clock comparison', 'clock-jump-noticed', { member: hideServerTime }, /^The leases overlapped/],
  ['the allowance for drift', 'clock-drift', { leases: { driftRatio: 0, marginMs: 0 } }, /at 0\.9% drift: yes/],
  ['the delay', 'restart-delayed', { silenceMs: 0 }, /^The leases overlapped/],
  ['the write-back', 'fences-without-consensus', { member: noWriteBack }, /fencing tokens did not increase/],
  ['fences', 'random-token-latecomer', { member: equalFences }, /Fence: old holder accepted/],
  ['fences', 'order-of-use', { member: equalFences }, /accepted both/],
  ['a TTL', 'no-automatic-release', { leases: { ttlMs: 2 ** 31 - 1 } }, /^With a TTL the waiter timed out/],
  ['the lock delay', 'lock-delay', { leases: { lockDelayMs: 0 } }, /with one, during the next lease/],
]

describe('control: removing a safeguard changes the outcome', () => {
  for (const [guard, name, tampering, expected] of CONTROLS) {
    test(`${name} without ${guard}`, async () => {
      const scenario = SCENARIOS.find((each) => each.name === name)
      assert.match((await scenario?.run(tampering))?.outcome ?? '', expected)
    })
  }
})

test('docs/concepts/redlock-safety.md lists exactly the Redlock scenarios', () => {
  const commands = readPage('concepts/redlock-safety.md').matchAll(/^holdfast simulate --scenario (\S+)$/gm)
  assert.deepEqual(
    [...commands].map(([, name]) => name),
    REDLOCK_SCENARIOS.map(({ name }) => name),
  )
})

test('docs/internals/simulator.md has the outcome of each Redlock scenario', () => {
  const page = readPage('internals/simulator.md')
  const missing = REDLOCK_SCENARIOS.filter(({ name, expected }) => !page.includes(`- \`${name}\`: ${expected}\n`))
  assert.deepEqual(
    missing.map(({ name }) => name),
    [],
  )
})
