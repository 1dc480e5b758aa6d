/** A release that the heartbeat thread forwards, and that finds no lease. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { StoreError } from '../../../src/errors.js'
import { sleep } from '../../../src/runtime/environment.js'
import { settling } from '../../support/core/fixture.js'
import { TTL_MS, virtualThread } from '../../support/thread/virtual-thread.js'

for (const [name, outageMs, state] of [
  ['run() succeeds if an outage has delayed the release beyond the deadline', TTL_MS + 50, 'resolved'],
  ['I13: run() rejects if the lease is gone before its deadline', TTL_MS - 90, 'rejected'],
])
  test(name, async () => {
    const { time, app, store, leases } = await virtualThread()
    const endsAt = time.now + outageMs
    const refuse = () => Promise.reject(new StoreError('connection refused', 'none'))
    store.renew = refuse
    store.release = async () => (time.now < endsAt ? refuse() : { kind: 'absent' })
    const run = settling(leases.run('k', () => sleep(app.clock, TTL_MS - 100)))
    await time.advance(2 * TTL_MS)
    assert.equal(run.state, state)
  })
