/** A store may grant less than the requested TTL, as ZooKeeper does. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { virtualEnvironment } from '../../../lab/simulation/index.js'
import { memoryServer } from '../../../src/stores/memory.js'
import { conformance } from '../../../src/verification/conformance/index.js'

const GRANTED_MS = 5_000

interface Behavior {
  /** Whether the nth acquire is delayed until the earlier grants have expired. */
  isStalled?(count: number): boolean
  /** Whether the nth acquire is granted even if the key is held. */
  isForced?(count: number): boolean
}

/** Runs one check on a store that serves one acquire at a time. */
async function runCheck(name: string, { isStalled, isForced }: Behavior): Promise<void> {
  const environment = virtualEnvironment(1)
  const server = memoryServer({ environment })
  const runs: (() => Promise<void>)[] = []
  let previous: Promise<unknown> = Promise.resolve()
  let count = 0
  await conformance({
    name: 'short grants',
    test: (title, run) => title.includes(name) && runs.push(run),
    async open() {
      const store = server.connect()
      return {
        ...store,
        acquire(claim, call) {
          const outcome = previous.then(async () => {
            count++
            if (isStalled?.(count)) await environment.advance(GRANTED_MS + 1)
            if (isForced?.(count)) await store.revoke(claim.key, { force: true }, call)
            return store.acquire({ ...claim, ttlMs: Math.min(claim.ttlMs, GRANTED_MS) }, call)
          })
          previous = outcome
          return outcome
        },
      }
    },
    wait: environment.advance,
    environment,
  })
  assert.equal(runs.length, 1)
  await runs[0]()
}

for (const [name, stalled] of [
  ['contention: at the moment of expiry', 100],
  ['contention: of many attempts', 5],
  ['list: everything held', 3],
  ['list: a prefix', 3],
  ['isolation: different keys', 5],
  ['isolation: the leases of one client', 4],
] as const)
  test(`a stall beyond the granted TTL does not fail "${name}"`, () =>
    runCheck(name, { isStalled: (count) => count === stalled }))

for (const name of ['contention: at the moment of expiry', 'contention: of many attempts']) {
  test(`a single double grant fails "${name}", even if a stall follows`, async () => {
    for (const stalled of [0, 110])
      await assert.rejects(
        runCheck(name, { isForced: (count) => count === 100, isStalled: (count) => count === stalled }),
        assert.AssertionError,
      )
  })

  test(`"${name}" does not pass if every try stalls`, () =>
    assert.rejects(runCheck(name, { isStalled: (count) => count % 5 === 0 }), /Inconclusive/))
}
