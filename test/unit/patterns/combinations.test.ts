/** Cases in which two options or features meet. The simulated swarm found them. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { createLeases, sleep } from '../../../src/index.js'
import { schedule } from '../../../src/jobs/schedule/index.js'
import { fixture, onFixture, settling } from '../../support/core/fixture.js'

onFixture('a group without a heartbeat keeps its first keys while it waits', async ({ leases, others, advance }) => {
  const blocker = await others.acquire('b')
  const group = settling(leases.acquireAll(['a', 'b'], { heartbeat: false }))
  await advance(5_000)
  await blocker.release()
  await advance(300)
  assert.equal(group.value?.held, true, String(group.error))
  await advance(1_000)
  assert.equal(group.value.held, false, 'it was renewed after the wait')
  await group.value.release()
})

test('maxHoldMs aborts the signal even if the time of its timer is rounded down', async () => {
  for (let round = 0; round < 100; round++) {
    const { leases, store, advance, runUntil, end } = fixture()
    store.delayReplies(1 + round / 13, 'acquire')
    await advance(round / 7)
    const { signal } = await runUntil(leases.acquire('a', { maxHoldMs: 40 }))
    await advance(41)
    assert.equal(signal.reason?.reason, 'max-hold', `round ${round}`)
    await end()
  }
})

onFixture('nothing keeps the process running after close() has given up on a history', async (here) => {
  const { leases, store, env, runUntil } = here
  await runUntil(leases.once('job', { slot: 'monday' }, () => store.loseRequests()))
  await runUntil(leases.close())
  assert.equal(env.clock.keptAliveBy, 0)
})

onFixture('a schedule does not go on registering after close()', async ({ leases, store, advance, runUntil }) => {
  store.delayReplies(50, 'inspect')
  schedule(leases, 'job', { cron: '@daily' }, () => {})
  await advance(10)
  await runUntil(leases.close())
  const reads = store.count('inspect')
  await advance(1_000)
  assert.equal(store.count('inspect'), reads)
})

onFixture('runMany() waits for a rival once, not for its turn and again for the permits', async (here) => {
  const { leases, others, advance } = here
  const pool = others.semaphore('pool', { limit: 2 })
  const permit = await pool.acquire()
  const call = settling(leases.semaphore('pool', { limit: 2 }).runMany(2, { waitMs: 1 }, () => {}))
  const turn = await others.acquire('pool#holdfast-collector')
  await advance(200)
  await turn.release()
  await advance(100)
  assert.equal(call.error?.code, 'ERR_LEASE_HELD')
  await permit.release()
})

onFixture('once() does not repeat a request for its record after close()', async (here) => {
  const { leases, store, env, advance, runUntil } = here
  store.loseRequests('inspect')
  const call = settling(leases.once('job', { slot: 'monday', ttlMs: 6_000 }, () => {}))
  await advance(10)
  const closed = leases.close()
  await advance(1_100)
  // One request is for the slots, and one for the pause.
  assert.deepEqual([call.state, store.count('inspect')], ['rejected', 2])
  await runUntil(closed)
  assert.equal(env.clock.keptAliveBy, 0)
})

onFixture('a grant that arrives after close() does not keep the process running', async (here) => {
  const { server, env, advance, runUntil } = here
  const [store, late] = [server.connect(), server.connect()]
  let requests = 0
  const acquire = (claim, call) =>
    requests++ > 0 ? store.acquire(claim, call) : sleep(env.clock, 400).then(() => late.acquire(claim, call))
  const leases = createLeases({ ...store, acquire }, { ttlMs: 1_000, environment: env })
  await runUntil(leases.run('a', () => {}).then(() => leases.close()))
  await advance(401 - env.clock.now())
  assert.notEqual(here.ownerOf('a'), null, 'the late request was not granted')
  assert.equal(env.clock.keptAliveBy, 0)
})
