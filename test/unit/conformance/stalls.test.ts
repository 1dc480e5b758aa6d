import assert from 'node:assert/strict'
import { test } from 'node:test'
import { virtualEnvironment } from '../../../lab/simulation/index.js'
import { StoreError } from '../../../src/errors.js'
import { memoryServer } from '../../../src/stores/memory.js'
import { checkNames, conformance } from '../../../src/verification/conformance/index.js'
import { type Clients, collect } from './collect.js'

/** Runs each check on a correct store whose nth call is delayed by `delayMs(n)`. Returns the failures. */
async function failuresWithDelays(
  delayMs: (call: number) => number,
  filter: RegExp,
  isSession = false,
): Promise<string[]> {
  const environment = virtualEnvironment(1)
  const server = memoryServer({ environment })
  let calls = 0
  const delayed =
    <Args extends unknown[], Result>(method: (...args: Args) => Promise<Result>) =>
    async (...args: Args) => {
      const ms = delayMs(++calls)
      if (ms > 0) await environment.advance(ms)
      return method(...args)
    }
  const checks = new Map<string, () => Promise<void>>()
  await conformance({
    name: 'stalled',
    test: (name, run) => filter.test(name) && checks.set(name, run),
    async open() {
      const store = server.connect()
      const { acquire, renew, release, inspect } = store
      return {
        ...store,
        // As on ZooKeeper, a claim can expire before it is granted.
        async acquire(claim, call) {
          const expiresAt = environment.clock.now() + claim.ttlMs
          const outcome = await delayed(acquire)(claim, call)
          if (isSession && environment.clock.now() > expiresAt) throw new StoreError('the claim expired', 'unknown')
          return outcome
        },
        renew: delayed(renew),
        release: delayed(release),
        // As on MySQL, a lease that has just expired still has its lock, but its token is forgotten.
        async inspect(key, call) {
          const earlier = isSession ? await inspect(key, call) : null
          return (await delayed(inspect)(key, call)) ?? (earlier && { ...earlier, fence: 0n })
        },
      }
    },
    wait: environment.advance,
    environment,
  })
  assert.ok(checks.size > 0)
  const failures: string[] = []
  for (const [name, run] of checks) {
    calls = 0
    await run().catch((error: Error) => failures.push(`${name}: ${error.message}`))
  }
  return failures
}

test('a correct store passes whichever call stalls for several TTLs', async () => {
  // The other checks advance the virtual clock during calls, and only one caller may advance it at a time.
  const sequential = /^stalled: (?!contention|ambiguity|cancellation)/
  for (let stalled = 1; stalled <= 18; stalled++) {
    const delayMs = (call: number) => (call === stalled ? 2_000 : 0)
    for (const isSession of [false, true])
      assert.deepEqual(await failuresWithDelays(delayMs, sequential, isSession), [])
  }
})

test('a check that is always too late fails as inconclusive', async () => {
  const failures = await failuresWithDelays(() => 60_000, /never before the TTL/)
  assert.match(failures.join(), /Inconclusive.*ttlMs/)
})

test('a single early expiry fails the check without another attempt', async () => {
  const check = 'expiry: never before the TTL has passed'
  const expiresEarlyOnce: Clients = (server) => {
    let claims = 0
    return () => {
      const store = server.connect()
      return {
        ...store,
        async acquire(claim, call) {
          const outcome = await store.acquire(claims++ === 0 ? { ...claim, ttlMs: claim.ttlMs / 2 } : claim, call)
          return outcome.kind === 'granted' ? { ...outcome, ttlMs: claim.ttlMs } : outcome
        },
      }
    }
  }
  const skip = checkNames.filter((name) => name !== check).map((name) => ({ test: name, reason: 'not the subject' }))
  const { failed } = await collect(expiresEarlyOnce, { skip })
  assert.deepEqual([...failed.keys()], [check])
})
