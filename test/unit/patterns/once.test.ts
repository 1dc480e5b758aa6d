import assert from 'node:assert/strict'
import { test } from 'node:test'
import { coreOf } from '../../../src/core/lease.js'
import { AcquireTimeoutError, type Leases, StoreUnavailableError, sleep } from '../../../src/index.js'
import { beginHeldSlot } from '../../../src/jobs/run/once.js'
import { planSlot } from '../../../src/jobs/run/slot-plan.js'
import { SlotRecord } from '../../../src/jobs/slot-record.js'
import { breakOff, delayReply, pass, refuse } from '../../../src/verification/faults/index.js'
import { onFixture } from '../../support/core/fixture.js'

const mustNotRun = () => assert.fail('the work ran')
const DONE = { ran: false, reason: 'done', outcome: 'succeeded' }
const HELD = { ran: false, reason: 'held' }

onFixture('three replicas 100 ms apart run each of five ticks once', async ({ env, leases, others, runUntil }) => {
  const ticks: number[] = []
  const replica = async (instance: Leases, delayMs: number, tick: number) => {
    await sleep(env.clock, tick * 1_000 + delayMs)
    await instance.once('job', { everyMs: 1_000 }, () => sleep(env.clock, 20).then(() => ticks.push(tick)))
  }
  // The first replica's timer fires early.
  const calls = [1, 2, 3, 4, 5].flatMap((n) => [
    replica(leases, -3, n),
    replica(others, 97, n),
    replica(leases, 197, n),
  ])
  await runUntil(Promise.all(calls))
  assert.deepEqual(ticks, [1, 2, 3, 4, 5])
})

onFixture('a held key is skipped without using the slot, or awaited', async ({ leases, others, runUntil }) => {
  const lease = await others.acquire('job')
  assert.deepEqual(await leases.tryRun('job', mustNotRun), HELD)
  assert.deepEqual(await leases.once('job', { slot: 'a' }, mustNotRun), HELD)
  const waiting = leases.once('job', { slot: 'a', waitMs: 500 }, () => 1)
  await lease.release()
  assert.deepEqual(await runUntil(waiting), { ran: true, value: 1 })
  assert.deepEqual(await leases.tryRun('job', () => 2), { ran: true, value: 2 })
})

onFixture('errors of the work and of the store are thrown', async ({ leases, store, runUntil }) => {
  const calls = (work: () => unknown, slot: string) => [
    () => leases.tryRun('job', work),
    () => leases.once('job', { slot }, work),
    () => leases.semaphore('job', { limit: 2 }).tryRun(work),
  ]
  const held = await leases.acquire('held')
  for (const call of calls(() => leases.acquire('held', { waitMs: 0 }), 'a'))
    await assert.rejects(runUntil(call()), AcquireTimeoutError)
  await held.release()
  for (const call of calls(() => Promise.reject(new StoreUnavailableError('inner')), 'b'))
    await assert.rejects(runUntil(call()), /inner/)
  store.fail('none')
  for (const call of calls(mustNotRun, 'c')) await assert.rejects(runUntil(call()), StoreUnavailableError)
})

onFixture('failed work is repeated only with retry', async ({ leases }) => {
  for (const retry of [false, true]) {
    const options = { slot: `retry ${retry}`, retry }
    await assert.rejects(
      leases.once('job', options, () => Promise.reject(new Error('failed'))),
      /failed/,
    )
    assert.equal((await leases.once('job', options, () => {})).ran, retry)
    assert.deepEqual(await leases.once('job', options, mustNotRun), {
      ...DONE,
      outcome: retry ? 'succeeded' : 'failed',
    })
  }
})

onFixture('with retry, a failure that the CLI calls final uses the slot up', async ({ leases, env }) => {
  const options = { slot: 'a', retry: true }
  await leases.run('job', async (lease) => {
    const run = await beginHeldSlot(leases, lease, planSlot(options, env.clock.wall()))
    await run.end({ error: new Error('background work was terminated'), isFinal: true })
  })
  await assert.rejects(leases.once('job', options, mustNotRun), { code: 'ERR_LEASE_SLOT_FAILED' })
})

onFixture('with retry, a holder that lost its lease records nothing', async ({ leases, others, runUntil }) => {
  const options = { slot: 'a', retry: true }
  const work = () => others.revoke('job', { force: true }).then(() => 7)
  await assert.rejects(runUntil(leases.once('job', options, work)), { code: 'ERR_LEASE_LOST', result: 7 })
  assert.equal((await others.once('job', options, () => {})).ran, true)
})

onFixture('with retry, a success whose slot is not recorded is an error', async ({ leases, store, env, runUntil }) => {
  const once = (work: () => unknown) => runUntil(leases.once('job', { slot: 'a', retry: true }, work))
  const refuseSlots = () =>
    store.plan((...call) => (call[4] === 'writeRecord' && call[2].name === 'job' ? refuse : pass))
  await assert.rejects(once(refuseSlots), StoreUnavailableError)
  store.heal()
  await assert.rejects(
    once(() => env.clock.block(2_000)),
    { reason: 'expired' },
  )
})

onFixture('work starts only after a confirmed write, under a valid lease', async ({ leases, store, ...f }) => {
  store.plan((...call) => (call[4] === 'writeRecord' ? breakOff(true) : pass))
  await assert.rejects(f.runUntil(leases.once('job', { slot: 'a' }, mustNotRun)), StoreUnavailableError)
  assert.equal(f.ownerOf('job'), null)
  store.plan((...call) => (call[4] === 'writeRecord' ? delayReply(10) : pass))
  f.env.clock.timer(5, () => f.env.clock.pause(2_000))
  await assert.rejects(f.runUntil(leases.once('job', { slot: 'b' }, mustNotRun)), { code: 'ERR_LEASE_LOST' })
})

onFixture('work does not start if the lease expires while its start is written to the history', async (f) => {
  f.store.plan((...call) => (call[4] === 'writeRecord' && call[2].name !== 'job' ? delayReply(10) : pass))
  f.env.clock.timer(5, () => f.env.clock.block(2_000))
  await assert.rejects(f.runUntil(f.leases.once('job', { slot: 'a' }, mustNotRun)), { reason: 'expired' })
})

onFixture('slots are kept for retainMs, but at least two periods', async ({ leases, advance }) => {
  const ran = async () => [
    (await leases.once('named', { slot: 'a', retainMs: 100 }, () => {})).ran,
    (await leases.once('timed', { everyMs: 10_000, retainMs: 100 }, () => {})).ran,
  ]
  await ran()
  await advance(5_000)
  assert.deepEqual(await ran(), [true, false])
})

onFixture('an unreadable record is an error', async ({ leases, ownerOf }) => {
  for (const value of ['text', 'null', '{"v":1}', '{"v":1,"floor":null,"times":["1"],"names":[]}', '{"v":2}']) {
    await leases.run('job', (lease) => coreOf(lease).writeRecord({ value, retainMs: 1_000 }))
    const message = value === '{"v":2}' ? /newer version/ : /damaged/
    await assert.rejects(leases.once('job', { slot: 'a' }, mustNotRun), { code: 'ERR_LEASE_BAD_RECORD', message })
    assert.equal(ownerOf('job'), null)
  }
})

onFixture('invalid options are refused before any request', async ({ leases, store }) => {
  const slots = [new Date(Number.NaN), '', 5, null].map((slot) => ({ slot }))
  for (const options of [...slots, {}, { slot: 'a', everyMs: 1 }, { everyMs: 0 }, { slot: 'a', retries: 1 }, undefined])
    await assert.rejects(leases.once('job', options as never, mustNotRun), /^(Type|Range)Error: (once|slot|every|opt)/)
  await assert.rejects(leases.tryRun('job', { waitMs: 1 } as never, mustNotRun), /tryRun: unknown option/)
  await assert.rejects(leases.tryRun('job', mustNotRun as never, {} as never), /options before/)
  assert.equal(store.count('acquire'), 0)
})

function encoded(slots: readonly (string | number)[]): string[] {
  let values: string[] = []
  for (const slot of slots) {
    const record = new SlotRecord('job', values)
    record.add(slot, 1e12)
    values = [record.encode()]
  }
  return values
}

test('a record is bounded, and refuses evicted times', () => {
  const name = (n: number) => `${n}${'é"\n'.repeat(5_000)}`
  const values = encoded([8e15, ...Array.from({ length: 100 }, (_, n) => [name(n), 1e12 + 2 * n]).flat()])
  assert.match(values.join(), /^[ -~]{1,8192}$/)
  const record = new SlotRecord('job', values)
  for (const slot of [name(36), name(99), 0, 1e12 + 72, 1e12 + 74, 8e15]) assert.ok(record.has(slot))
  for (const slot of [name(35), 1e12 + 73, 1e12 + 200]) assert.ok(!record.has(slot))
})

test('records have a stable format and merge in any order', () => {
  const values = [...encoded(['a', 200]), ...encoded(['b', ...Array.from({ length: 70 }, (_, n) => n)])]
  assert.equal(values[0], '{"v":1,"floor":null,"times":[200],"names":[["ypeBEsobvcr6wjGzmiPcTa",1000000000001]]}')
  for (const order of [values, values.toReversed()]) {
    const merged = new SlotRecord('job', [new SlotRecord('job', order).encode()])
    assert.deepEqual(
      ['a', 'b', 'c', 0, 69, 70, 200].filter((slot) => !merged.has(slot)),
      ['c', 70],
    )
  }
})

test('a record evicts the oldest name, also if a member of a quorum has an old copy or the clock steps back', () => {
  const names = Array.from({ length: 64 }, (_, n) => `name ${n}`)
  // The first name has run again since the old copy was written.
  const values = [...encoded([names[0]]), ...encoded(names.toReversed())]
  for (const order of [values, values.toReversed()]) {
    const record = new SlotRecord('job', order)
    record.add('new', 0)
    const stored = new SlotRecord('job', [record.encode()])
    assert.deepEqual(
      [...names, 'new'].filter((name) => !stored.has(name)),
      ['name 63'],
    )
  }
})

onFixture('a short retainMs does not shorten the retention of other slots', async ({ leases, advance }) => {
  await leases.once('job', { slot: 'month', retainMs: 60_000 }, () => {})
  await leases.once('job', { slot: 'brief', retainMs: 100 }, () => {})
  await advance(50_000)
  assert.deepEqual(await leases.once('job', { slot: 'month' }, mustNotRun), DONE)
})

onFixture('with retry, work that releases its lease is recorded if it succeeds', async ({ leases, ownerOf }) => {
  const once = (work: () => unknown) =>
    leases.once('job', { slot: 'a', retry: true }, (lease) => lease.release().then(work))
  await assert.rejects(once(mustNotRun), /the work ran/)
  assert.deepEqual([await once(() => 1), await once(mustNotRun), ownerOf('job')], [{ ran: true, value: 1 }, DONE, null])
})

onFixture('slots far in the future make a due slot an error instead of done', async ({ leases, env }) => {
  const tomorrow = (n: number) => ({ slot: new Date(env.clock.wall() + 86_400_000 + n) })
  for (let n = 0; n < 70; n++) await leases.once('job', tomorrow(n), () => {})
  await assert.rejects(leases.once('job', { everyMs: 1_000 }, mustNotRun), {
    code: 'ERR_LEASE_BAD_RECORD',
    message: new RegExp(`up to ${tomorrow(5).slot.toISOString()}.*--future-slots`),
  })
  assert.deepEqual(await leases.once('job', tomorrow(0), mustNotRun), { ran: false, reason: 'done' })
})

onFixture('futureSlots frees only the times that are more than a minute ahead', async ({ leases, env }) => {
  const slots = [-3_600_000, 0, 60_000, 60_001].map((ms) => new Date(env.clock.wall() + ms))
  const ran = []
  for (const slot of slots) await leases.once('job', { slot }, () => {})
  await leases.clearHistory('job', { futureSlots: true })
  for (const slot of slots) ran.push((await leases.once('job', { slot }, () => {})).ran)
  assert.deepEqual(ran, [false, false, false, true])
})
