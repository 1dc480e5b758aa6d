import assert from 'node:assert/strict'
import { test } from 'node:test'
import { sleep } from '../../../src/index.js'
import { Poller } from '../../../src/stores/sql-table/waiting/poller.js'
import { virtualEnvironment } from '../../../src/verification/simulation/index.js'

for (const closes of [false, true])
  test(`a poll in flight ${closes ? 'wakes nobody after close()' : 'wakes a waiter'}`, async () => {
    const env = virtualEnvironment('poller')
    const connections = { latencyMs: 0, run: () => sleep(env.clock, 100).then(() => [null]) }
    const poller = new Poller(connections, {}, env)
    let hints = 0
    poller.watch({ namespace: 'default', name: 'k' }, () => hints++)
    await env.advance(50)
    if (closes) poller.close()
    await env.advance(100)
    assert.equal(hints, closes ? 0 : 1)
  })
