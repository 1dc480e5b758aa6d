import assert from 'node:assert/strict'
import { join } from 'node:path'
import { test } from 'node:test'
import { connect } from '../../../src/connect/index.js'
import { cliFixture } from '../../support/cli/fixture.js'

const url = `sqlite:${join(cliFixture().directory, 'namespace.db')}`

for (const heartbeat of ['event-loop', 'thread'] as const) {
  test(`connect() refuses leases in a quoted namespace until it is confirmed: ${heartbeat}`, async () => {
    const options = { heartbeat, namespace: '"shop"', ttlMs: 30_000 }
    await using confirmed = await connect(url, { ...options, allowUnusualNames: true })
    await using unconfirmed = await connect(url, options)
    await assert.rejects(unconfirmed.acquire('k'), /allowUnusualNames/)
    assert.equal((await confirmed.run('k', () => unconfirmed.inspect('k')))?.state, 'held')
  })
}
