/** `recordErrors` while the store is failing, in virtual time at a round trip of 60 ms. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { StoreError } from '../../../src/index.js'
import { createFleet, HOUR, MINUTE, SECOND } from '../../support/simulation/fleet.js'

const HOURLY = { cron: '0 * * * *', recordErrors: true, onError() {} }

function setUp() {
  const fleet = createFleet('2030-01-01T00:59:00Z')
  const replica = fleet.replica()
  const fail = ({ leases }, message: string) => {
    const work = () => Promise.reject(new Error(message))
    return assert.rejects(fleet.env.runUntil(leases.once('job', { slot: message, recordErrors: true }, work)))
  }
  /** Counts the calls that it refuses. */
  const refuseArchive = () => {
    const refused = { calls: 0 }
    fleet.intercept = ({ name, replica: caller }) => {
      if (caller === replica && name.endsWith('archive') && ++refused.calls) throw new StoreError('refused', 'none')
    }
    return refused
  }
  const message = async () => (await fleet.history('job', { details: true })).lastFailure.message
  return { fleet, replica, fail, refuseArchive, message }
}

test('a job that throws at once keeps its message after a restart grace period', async () => {
  const { fleet, replica, message } = setUp()
  fleet.store = 'grace'
  replica.schedule(HOURLY, () => Promise.reject(new Error('no key')))
  await fleet.until('2030-01-01T01:00:01Z')
  // The job's key is granted first, and the work does not wait for a history that has been failing.
  fleet.intercept = ({ method, name }) => method === 'acquire' && name.endsWith('history') && replica.sleep(3 * SECOND)
  fleet.store = 'up'
  await fleet.env.advance(MINUTE)
  assert.equal(await message(), 'no key')
})

for (const outageMs of [8 * SECOND, 20 * MINUTE])
  test(`a job that throws during an outage of ${outageMs} ms keeps its message`, async () => {
    const { fleet, replica, message } = setUp()
    replica.schedule(HOURLY, () => {
      fleet.store = 'down'
      throw new Error('no key')
    })
    await fleet.env.advance(MINUTE + outageMs)
    fleet.store = 'up'
    await fleet.env.advance(10 * MINUTE)
    assert.equal(await message(), 'no key')
  })

test('a message is stored later if the store fails after it has taken the end of the run', async () => {
  const { fleet, replica, fail, refuseArchive, message } = setUp()
  refuseArchive()
  await fail(replica, 'first')
  await fleet.env.advance(MINUTE)
  assert.equal(await message(), undefined)
  fleet.intercept = () => {}
  await fleet.env.advance(2 * MINUTE)
  assert.equal(await message(), 'first')
})

test('the tries to store a message end', async () => {
  const { fleet, replica, fail, refuseArchive } = setUp()
  const refused = refuseArchive()
  await fail(replica, 'first')
  await fleet.env.advance(HOUR)
  const { calls } = refused
  await fleet.env.advance(HOUR)
  assert.equal(refused.calls, calls)
})

test('a late message does not replace that of a later failure', async () => {
  const { fleet, replica, fail, refuseArchive, message } = setUp()
  refuseArchive()
  await fail(replica, 'first')
  await fail(fleet.replica(), 'second')
  await fleet.env.advance(MINUTE)
  fleet.intercept = () => {}
  await fleet.env.advance(2 * MINUTE)
  assert.equal(await message(), 'second')
})

test('a late message does not reach the store after another process has cleared the history', async () => {
  const { fleet, replica, fail, refuseArchive } = setUp()
  refuseArchive()
  await fail(replica, 'secret')
  await fleet.env.advance(MINUTE)
  await fleet.env.runUntil(fleet.replica().leases.clearHistory('job'))
  await fleet.env.advance(MINUTE)
  const written = []
  fleet.intercept = ({ method, args }) => method === 'writeRecord' && written.push(args[1].value)
  await fleet.env.advance(HOUR)
  assert.deepEqual(written, [])
})
