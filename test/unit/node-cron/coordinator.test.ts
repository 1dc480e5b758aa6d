import assert from 'node:assert/strict'
import { test } from 'node:test'
import { runCoordinator } from '../../../src/node-cron/index.js'
import { testLeases } from '../../../src/testing/index.js'

const tick = (minute: number) => `mail:daily:2030-01-01T00:0${minute}:00.000Z`

test('a run blocks later ticks until it completes, and is not repeated by a late replica', async () => {
  const { leases, other, advance } = testLeases()
  const [first, second] = [runCoordinator(leases), runCoordinator(other)]
  assert.equal(await first.shouldRun(tick(0), 30_000), true)
  assert.deepEqual(leases.heldKeys(), ['cron:mail:daily'])
  await advance(60_000)
  assert.equal(await second.shouldRun(tick(1)), false)
  await first.onComplete(tick(0))
  assert.deepEqual([await second.shouldRun(tick(0)), await second.shouldRun(tick(2))], [false, true])
})

test('maxHoldMs frees the key of a run that does not complete, and the loss is reported', async () => {
  const { leases, advance } = testLeases()
  const coordinator = runCoordinator(leases, { prefix: '', maxHoldMs: 30_000 })
  await coordinator.shouldRun(tick(0))
  await advance(60_000)
  assert.equal(await coordinator.shouldRun(tick(1)), true)
  await assert.rejects(coordinator.onComplete(tick(0)), { reason: 'max-hold' })
  assert.deepEqual(leases.heldKeys(), ['mail:daily'])
})

test('store failures and mistakes are errors, not skipped runs', async () => {
  const { leases, disconnect } = testLeases()
  const coordinator = runCoordinator(leases)
  disconnect()
  await assert.rejects(coordinator.shouldRun(tick(0)), { code: 'ERR_LEASE_UNAVAILABLE' })
  await assert.rejects(coordinator.shouldRun('mail'), /NAME:ISO_TIME/)
  assert.throws(() => coordinator.leaseFor({ date: new Date(), task: { name: 'mail' } }), /distributed: true/)
  assert.throws(() => runCoordinator(Promise.resolve(leases) as never), /await connect/)
  assert.throws(() => runCoordinator(leases, { maxHoldMs: 0 }), RangeError)
})
