/** A store can ask its caller to confirm a refusal. */
import assert from 'node:assert/strict'
import test from 'node:test'
import { virtualEnvironment } from '../../../lab/simulation/index.js'
import { createLeases } from '../../../src/index.js'
import { memoryStore } from '../../../src/stores/memory.js'

/** A store whose first `refusals` answers are uncertain. */
function unsureStore(refusals: number) {
  const env = virtualEnvironment(1)
  const memory = memoryStore({ environment: env })
  const owners = []
  const acquire = async (claim, call) =>
    owners.push(claim.owner) > refusals
      ? memory.acquire(claim, call)
      : { kind: 'held', queued: false, uncertain: true, pauseMs: 100 }
  const warnings = []
  const onWarning = ({ code }) => warnings.push(code)
  return { env, owners, warnings, leases: createLeases({ ...memory, acquire }, { environment: env, onWarning }) }
}

for (const waitMs of [0, 1_000]) {
  test(`waitMs ${waitMs}: a second attempt follows after the pause, with a new owner token`, async () => {
    const { env, owners, warnings, leases } = unsureStore(1)
    const lease = leases.acquire('k', { waitMs })
    await env.advance(99)
    assert.equal(owners.length, 1)
    assert.ok(await env.runUntil(lease))
    assert.equal(new Set(owners).size, 2)
    assert.deepEqual(warnings, [])
  })
}

test('a call that is aborted during the pause sends nothing more', async () => {
  const { env, owners, leases } = unsureStore(1)
  const controller = new AbortController()
  const refused = assert.rejects(leases.tryAcquire('k', { signal: controller.signal }), { name: 'AbortError' })
  await env.advance(50)
  controller.abort()
  await env.advance(1_000)
  await refused
  assert.equal(owners.length, 1)
})

test('a call that does not wait can still get the key after five refusals', async () => {
  const { env, leases } = unsureStore(5)
  assert.ok(await env.runUntil(leases.tryAcquire('k')))
})

test('after the sixth refusal, the store is unavailable and the key is not reported as held', async () => {
  const work = () => assert.fail('the work ran')
  for (const call of [
    (leases) => leases.tryRun('k', work),
    (leases) => leases.once('k', { slot: 'a' }, work),
    (leases) => leases.semaphore('k', { limit: 2 }).tryRun(work),
  ]) {
    const { env, warnings, leases } = unsureStore(Number.POSITIVE_INFINITY)
    const message = /after 6 attempts it is still unknown whether anyone holds the key.*waitMs/
    await env.runUntil(assert.rejects(call(leases), { code: 'ERR_LEASE_UNAVAILABLE', message }))
    assert.deepEqual(warnings, [])
  }
})
