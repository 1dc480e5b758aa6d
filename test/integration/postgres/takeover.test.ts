/** Takeover from dead or unreachable holders. */
import assert from 'node:assert/strict'
import { describe, test } from 'node:test'
import { postgresFixture } from '../../support/postgres/fixture.js'
import { connectionTests } from '../../support/sql-session/connections.js'
import { cutOff, measureTakeovers } from '../../support/sql-session/takeover.js'
import { unansweredTests } from '../../support/sql-session/unanswered.js'

/** The holder's proxy runs in this process, so the lease must outlast a stall here. */
const TTL_MS = 6_000
const fixture = await postgresFixture()

describe('takeover on PostgreSQL', () => {
  for (const kind of ['library', 'run'] as const) {
    test(`${kind}: a waiter takes over after the holder is killed`, async (t) => {
      const gaps = await measureTakeovers(fixture.server.database, kind, 1)
      t.diagnostic(`${gaps.map((gap) => gap.toFixed(0)).join(', ')} ms after the kill`)
      assert.ok(Math.min(...gaps) > 0, 'not before the kill')
    })
  }

  test('I20 B120: an unreachable holder loses its lease before the server frees the key', async (t) => {
    const { stoppedMs, nextMs } = await cutOff(fixture.server.database, TTL_MS)
    t.diagnostic(`lost after ${stoppedMs.toFixed(0)} ms, taken over after ${nextMs.toFixed(0)} ms`)
    assert.ok(stoppedMs < nextMs)
  })
})

connectionTests(fixture.server.database)
unansweredTests(fixture.server.database)
