/** `once()` with `retry: true`, when the store fails after the work. In virtual time. */
import assert from 'node:assert/strict'
import { StoreUnavailableError, sleep } from '../../../src/index.js'
import { breakOff, pass, refuse } from '../../../src/verification/faults/index.js'
import { onFixture, settling } from '../../support/core/fixture.js'

const TTL_MS = 10_000
const EVENT = { slot: 'handled', retry: true }
const mustNotRun = () => assert.fail('the work was repeated')
const isSlotWrite = (call) => call[4] === 'writeRecord' && call[2].name === 'event'
const onDefaultTtl = (name, body) => onFixture(name, body, { ttlMs: TTL_MS, onWarning() {} })

for (const history of [true, false])
  for (const [name, fault] of Object.entries({ refuses: refuse, 'loses the replies': breakOff(true) }))
    onDefaultTtl(`a success is recorded after the store ${name} for 2 s, with history: ${history}`, async (f) => {
      const work = () => {
        f.store.plan(() => fault)
        f.env.clock.timer(2_000, () => f.store.heal())
        return 7
      }
      const options = { ...EVENT, history }
      assert.deepEqual(await f.runUntil(f.leases.once('event', options, work)), { ran: true, value: 7 })
      const done = { ran: false, reason: 'done', ...(history && { outcome: 'succeeded' }) }
      assert.deepEqual(await f.runUntil(f.others.once('event', options, mustNotRun)), done)
      assert.ok(!f.events.some(({ type }) => type === 'lost'))
    })

for (const workMs of [0, 300, 2_500, 5_000])
  for (const outageMs of [500, 2_000, 4_000, 5_500])
    onDefaultTtl(`the history has the success of ${workMs} ms of work after an outage of ${outageMs} ms`, async (f) => {
      const work = async () => {
        await sleep(f.env.clock, workMs)
        f.store.plan(() => refuse)
        f.env.clock.timer(outageMs, () => f.store.heal())
      }
      await f.runUntil(f.leases.once('event', EVENT, work))
      await f.runUntil(f.leases.close())
      assert.equal((await f.runUntil(f.others.once('event', EVENT, mustNotRun))).outcome, 'succeeded')
    })

const LASTING_FAULTS = {
  'the store stays down, and the lease expires': () => refuse,
  'the store renews the lease, but refuses the write': (...call) => (isSlotWrite(call) ? refuse : pass),
}

for (const [name, plan] of Object.entries(LASTING_FAULTS))
  onDefaultTtl(`the caller gets the store's error within a TTL if ${name}`, async (f) => {
    const call = settling(f.leases.once('event', { ...EVENT, history: false }, () => f.store.plan(plan)))
    await f.advance(TTL_MS - 1_000)
    assert.equal(call.state, 'pending')
    await f.advance(1_200)
    assert.ok(call.error instanceof StoreUnavailableError, String(call.error))
    assert.match(call.error.message, /write the record of "event"/)
  })

const INTERRUPTIONS = {
  'the lease is revoked': (f) => f.others.revoke('event', { force: true }).then(() => f.store.heal()),
  'the instance is closed': (f) => f.leases.close().catch(() => {}),
}

for (const [name, interrupt] of Object.entries(INTERRUPTIONS))
  onDefaultTtl(`the caller gets the store's error if ${name} between the tries`, async (f) => {
    const call = settling(f.leases.once('event', EVENT, () => f.store.plan(() => refuse)))
    await f.advance(1_000)
    void interrupt(f)
    await f.advance(4_000)
    assert.ok(call.error instanceof StoreUnavailableError, String(call.error))
  })

onDefaultTtl('a drain waits for the record', async (f) => {
  const call = settling(f.leases.once('event', EVENT, () => f.store.plan(() => refuse)))
  await f.advance(500)
  f.env.clock.timer(2_000, () => f.store.heal())
  await f.runUntil(f.leases.close({ drainMs: 5_000 }))
  assert.equal(call.state, 'resolved')
  assert.equal((await f.runUntil(f.others.once('event', EVENT, mustNotRun))).reason, 'done')
})

onDefaultTtl('a write before the work is not repeated', async (f) => {
  f.store.plan((...call) => (isSlotWrite(call) ? refuse : pass))
  const call = settling(f.leases.once('event', { slot: 'handled' }, mustNotRun))
  await f.advance(500)
  assert.ok(call.error instanceof StoreUnavailableError)
})

onDefaultTtl('a thousand calls in one outage keep their leases, and send few writes', async (f) => {
  const options = { ...EVENT, history: false }
  const calls = Array.from({ length: 1_000 }, (_, event) =>
    f.leases.once(`event ${event}`, options, () => sleep(f.env.clock, 1_000)),
  )
  await f.advance(900)
  let writes = 0
  f.store.plan((...call) => {
    if (call[4] === 'writeRecord') writes++
    return refuse
  })
  await f.advance(6_000)
  f.store.heal()
  assert.ok((await f.runUntil(Promise.all(calls))).every(({ ran }) => ran))
  assert.ok(!f.events.some(({ type }) => type === 'lost'))
  // At the schedule's pace, there would be 90 for each call.
  assert.ok(writes <= 15 * calls.length, `${writes} writes`)
})
