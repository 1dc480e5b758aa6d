import assert from 'node:assert/strict'
import { test } from 'node:test'
import { AcquireTimeoutError, sleep } from '../../../src/index.js'
import { fixture, onFixture } from '../../support/core/fixture.js'

const REENTRANT = { reentrant: true }

onFixture('transfers in opposite directions both complete', async ({ leases, others, store, env }) => {
  store.delayReplies(5)
  let running = 0
  const work = () => sleep(env.clock, ++running).then(() => running--)
  const transfers = [leases.runAll(['a', 'b'], work), others.runAll(['b', 'a', 'b'], work)]
  assert.deepEqual(await env.runUntil(Promise.all(transfers)), [1, 1])
})

onFixture('B030: one waitMs covers all keys; a failure releases them', async ({ leases, others, env, ownerOf }) => {
  void others.run('a', () => sleep(env.clock, 300))
  await others.acquire('b')
  await assert.rejects(env.runUntil(leases.acquireAll(['b', 'a'], { waitMs: 500 })), { key: 'b' })
  assert.deepEqual([Math.round(env.clock.now()), ownerOf('a')], [500, null])
  const waiting = leases.acquireAll(['a', 'b'])
  env.clock.timer(50, () => void others.revoke('a'))
  await assert.rejects(env.runUntil(waiting), { key: 'a', reason: 'revoked' })
})

onFixture('a group that is acquired in batches has every key, whichever one it had to wait for', async (f) => {
  const keys = [...'abcdefghijkl']
  for (const taken of keys) {
    const rival = await f.others.acquire(taken)
    await assert.rejects(f.runUntil(f.leases.acquireAll(keys, { waitMs: 0 })), { key: taken })
    assert.deepEqual(keys.filter(f.ownerOf), [taken])
    f.env.clock.timer(100, () => void rival.release())
    await using group = await f.runUntil(f.leases.acquireAll(keys))
    assert.deepEqual(
      keys.map((key) => group.get(key).owner),
      keys.map(f.ownerOf),
    )
  }
})

onFixture('losing one key aborts the group and keeps the others locked', async ({ leases, others, env, ownerOf }) => {
  const run = leases.runAll(['a', 'b'], async (group) => {
    assert.throws(() => group.get('c'), RangeError)
    await others.revoke('b')
    await sleep(env.clock, 5_000, { signal: group.signal })
    assert.throws(() => group.assertHeld(), { key: 'b' })
    return [group.signal.aborted, group.held, group.get('a').held]
  })
  await assert.rejects(env.runUntil(run), { key: 'b', result: [true, false, true] })
  assert.equal(ownerOf('a'), null)
})

onFixture('invalid key lists are refused before any request', async ({ leases, store }) => {
  for (const keys of [[], 'ab', ['a', ''], ['a', 1], undefined])
    await assert.rejects(leases.acquireAll(keys as never), /keys? must/)
  assert.equal(store.count('acquire'), 0)
  assert.equal(await (await leases.acquireAll(['a', 'b'])).release(), 'released')
  assert.deepEqual(leases.heldKeys(), [])
})

test('without reentrant, a nested run waits and warns', async () => {
  const codes: string[] = []
  const { leases, runUntil, end } = fixture({ onWarning: ({ code }) => codes.push(code) })
  await assert.rejects(
    runUntil(leases.run('k', () => leases.run('k', { waitMs: 2_000 }, () => {}))),
    AcquireTimeoutError,
  )
  assert.deepEqual(codes, ['HOLDFAST_SELF_DEADLOCK'])
  await end()
})

onFixture(
  'nested calls join, and the last one releases',
  async ({ leases, others, env, ownerOf }) => {
    await leases.once('k', { slot: 'a' }, async ({ fence }) => {
      const inner = await leases.runAll(['k', 'z'], () =>
        leases.run('z', () => leases.tryRun('k', (lease) => lease.fence)),
      )
      assert.deepEqual([inner, ownerOf('z')], [{ ran: true, value: fence }, null])
      await assert.rejects(
        leases.run('k', () => Promise.reject(new Error('inner'))),
        /inner/,
      )
      assert.equal((await others.tryRun('k', () => {})).ran, false)
      void leases.run('k', () => sleep(env.clock, 3_000))
    })
    await env.advance(2_999)
    assert.equal((await leases.tryRun('k', () => {})).ran, false)
    await env.advance(1)
    assert.equal(ownerOf('k'), null)
  },
  REENTRANT,
)

onFixture(
  'an ended lease is not joined, and every use reports a loss',
  async ({ leases, env }) => {
    const { fence, later } = await leases.run('k', ({ fence }) => ({
      fence,
      later: sleep(env.clock, 10).then(() => leases.run('k', (lease) => lease.fence)),
    }))
    assert.ok((await env.runUntil(later)) > fence)
    const outer = leases.run('k', () => leases.run('k', () => env.clock.block(2_000)).catch(({ reason }) => reason))
    await assert.rejects(env.runUntil(outer), { reason: 'expired', result: 'expired' })
  },
  REENTRANT,
)

onFixture(
  'with drainMs, the successor starts when the job ends',
  async ({ leases, others, env }) => {
    const job = leases.runAll(['a', 'b'], async () => {
      await sleep(env.clock, 7_000)
      await leases.run('a', () => sleep(env.clock, 7_000))
    })
    const slot = leases.once('c', { slot: 'a', retry: true }, () => sleep(env.clock, 5_000))
    await env.advance(0)
    const successor = others.run('a', () => env.clock.now())
    const waiter = leases.acquire('b')
    const closed = leases.close({ drainMs: 25_000 }).then(() => env.clock.now())
    await Promise.all([assert.rejects(waiter, { code: 'ERR_LEASE_CLOSED' }), env.advance(6_000)])
    await assert.rejects(
      leases.run('new', () => {}),
      { code: 'ERR_LEASE_CLOSED', message: /is shutting down/ },
    )
    const times = await env.runUntil(Promise.all([successor, closed, job, slot]))
    assert.deepEqual(times.slice(0, 2), [14_000, 14_000])
  },
  REENTRANT,
)

onFixture('work that outlasts drainMs is aborted', async ({ leases, others, env }) => {
  const job = leases.run('k', ({ signal }) => sleep(env.clock, 60_000, { signal }).then(() => env.clock.now()))
  await env.advance(0)
  void leases.close({ drainMs: 3_000 })
  await assert.rejects(env.runUntil(job), { reason: 'closed', result: 3_000 })
  // A bound `close` that is used as a signal listener receives the signal's name.
  await others.close('SIGTERM' as never)
})

onFixture(
  'work that has lost its lease gets no new one from a nested call until it has ended',
  async ({ leases, others, env }) => {
    let later: Promise<bigint> | undefined
    const outer = leases.run('k', async (lease) => {
      env.clock.block(2_000)
      await others.run('k', () => {})
      const save = () => assert.fail('the nested work ran')
      const nested = [leases.run('k', save), leases.tryRun('k', save), leases.runAll(['a', 'k'], save)]
      nested.push(leases.run('z', () => leases.run('k', save)))
      await Promise.all(nested.map((call) => assert.rejects(call, { code: 'ERR_LEASE_LOST', fence: lease.fence })))
      later = sleep(env.clock, 10).then(() => leases.run('k', ({ fence }) => fence - lease.fence))
      return 'checked'
    })
    await assert.rejects(env.runUntil(outer), { reason: 'expired', result: 'checked' })
    assert.ok((await env.runUntil(later)) > 0n)
    assert.deepEqual(leases.heldKeys(), [])
  },
  REENTRANT,
)

onFixture(
  'releasing a shared lease ends only that use',
  async ({ leases, ownerOf }) => {
    await leases.run('k', async (outer) => {
      for (const inner of [
        leases.run('k', async (lease) => [await lease.release(), await lease.release(), lease.held]),
        leases.runAll(['k'], async ({ get, release }) => [await get('k').release(), await release(), get('k').held]),
      ])
        assert.deepEqual(await inner, ['released', 'released', false])
      assert.deepEqual([outer.held, ownerOf('k')], [true, outer.owner])
      await outer.release()
      assert.equal(ownerOf('k'), null)
    })
  },
  REENTRANT,
)

onFixture(
  'calls that join a term are asked to stop with it',
  async ({ leases, env }) => {
    const work = ({ signal }: { signal: AbortSignal }) => sleep(env.clock, 60_000, { signal })
    const election = leases.elect('k', () => Promise.all([leases.run('k', work), leases.runAll(['k', 'z'], work)]))
    await env.advance(100)
    await env.runUntil(election.stop())
    assert.equal(env.clock.now(), 100)
  },
  REENTRANT,
)

onFixture(
  'reentrant instances join only their own leases, and closing one does not affect another',
  async ({ leases, others }) => {
    await leases.run('k', async ({ fence }) => {
      assert.deepEqual(await others.tryRun('k', () => {}), { ran: false, reason: 'held' })
      await others.close()
      assert.deepEqual(await leases.tryRun('k', (inner) => inner.fence), { ran: true, value: fence })
    })
  },
  { reentrant: true },
)

onFixture(
  'a term keeps its key until the calls that have joined it have ended',
  async ({ leases, env, advance, ownerOf }) => {
    const election = leases.elect('k', () => void leases.run('k', () => sleep(env.clock, 3_000)))
    await advance(1)
    const owner = ownerOf('k')
    void election.stop()
    await advance(2_998)
    assert.deepEqual([typeof owner, ownerOf('k')], ['string', owner])
    await advance(2)
    assert.equal(ownerOf('k'), null)
  },
  { ...REENTRANT, onWarning() {} },
)

onFixture(
  'a nested group does not start if a key that it has joined is lost while it waits for another',
  async ({ leases, others, env }) => {
    const rival = await others.acquire('b')
    env.clock.timer(200, () => void rival.release())
    env.clock.timer(100, () => void others.revoke('a', { force: true }))
    const run = leases.run('a', () => leases.runAll(['a', 'b'], () => assert.fail('the work ran')))
    await assert.rejects(env.runUntil(run), { code: 'ERR_LEASE_LOST', key: 'a' })
  },
  REENTRANT,
)

onFixture(
  'a nested group is not held after its work, although it has only joined its keys',
  async ({ leases }) => {
    const group = await leases.run('a', () => leases.runAll(['a'], (group) => group))
    assert.equal(group.held, false)
  },
  REENTRANT,
)
