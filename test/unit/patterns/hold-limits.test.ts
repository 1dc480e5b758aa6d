/** `minHoldMs` and `maxHoldMs` apply only to work that has started. */
import assert from 'node:assert/strict'
import { StoreUnavailableError, sleep } from '../../../src/index.js'
import { onFixture } from '../../support/core/fixture.js'

const minHoldMs = 3_600_000
const mustNotRun = () => assert.fail('the work ran')

onFixture('a group that fails frees its keys, and one that ran keeps them', async ({ leases, others, runUntil }) => {
  const blocker = await others.acquire('b')
  await assert.rejects(runUntil(leases.runAll(['a', 'b'], { waitMs: 0, minHoldMs }, mustNotRun)), { key: 'b' })
  assert.equal(await others.inspect('a'), null)
  await blocker.release()
  await leases.runAll(['a', 'b'], { minHoldMs }, () => {})
  for (const key of ['a', 'b']) assert.equal((await others.inspect(key))?.state, 'kept')
})

onFixture('the maximum hold of a group counts from its last grant', async ({ leases, others, env }) => {
  void others.run('b', () => sleep(env.clock, 2_000))
  const run = leases.runAll(['a', 'b'], { maxHoldMs: 500 }, ({ signal }) =>
    sleep(env.clock, 9_000, { signal }).then(() => Math.round(env.clock.now())),
  )
  await assert.rejects(env.runUntil(run), { reason: 'max-hold', result: 2_500 })
})

onFixture('once() keeps the key only if it ran', async ({ leases, store, others, runUntil }) => {
  await leases.once('k', { slot: 'a' }, () => {})
  assert.deepEqual(await leases.once('k', { slot: 'a', minHoldMs }, mustNotRun), {
    ran: false,
    reason: 'done',
    outcome: 'succeeded',
  })
  store.fail('none', 'inspect')
  await assert.rejects(runUntil(leases.once('k', { slot: 'b', minHoldMs }, mustNotRun)), StoreUnavailableError)
  store.heal()
  assert.equal((await leases.once('k', { slot: 'b', minHoldMs }, () => {})).ran, true)
  assert.equal((await others.inspect('k'))?.state, 'kept')
})

onFixture('recording a slot does not use up the maximum hold', async ({ leases, store, env }) => {
  store.delayReplies(60)
  const run = leases.once('k', { slot: 'a', maxHoldMs: 100 }, ({ signal }) =>
    sleep(env.clock, 9_000, { signal }).then(() => env.clock.now()),
  )
  await assert.rejects(env.runUntil(run), { reason: 'max-hold', result: 400 })
})

for (const pattern of ['elect', 'semaphore', 'runAll']) {
  onFixture(`${pattern}: a caller that is cancelled at the grant leaves the key free`, async (f) => {
    const controller = new AbortController()
    const options = { minHoldMs, signal: controller.signal }
    f.leases.observe(({ type }) => type === 'acquired' && controller.abort(new Error('cancelled')))
    if (pattern === 'elect') f.leases.elect('k', options, mustNotRun)
    else if (pattern === 'runAll') await assert.rejects(f.leases.runAll(['k'], options, mustNotRun), /cancelled/)
    else await assert.rejects(f.leases.semaphore('k', { limit: 1 }).run(options, mustNotRun), /cancelled/)
    await f.advance(10)
    assert.ok(controller.signal.aborted)
    assert.equal(await f.others.inspect('k'), null)
  })
}
