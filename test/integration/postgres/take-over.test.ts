/** Who is dead or has vanished keeps no key: one of each. Twenty and five are `npm run soak -- session-take-over`. */
import assert from 'node:assert/strict'
import { describe, test } from 'node:test'
import { postgresFixture } from '../../support/postgres/fixture.js'
import { connectionTests } from '../../support/sql-session/connections.js'
import { cutOff, takeOvers } from '../../support/sql-session/take-over.js'

const TTL_MS = 3_000
const fixture = await postgresFixture()

describe('the next holder on PostgreSQL', () => {
  for (const kind of ['library', 'run'] as const) {
    test(`${kind}: after a kill -9`, async (t) => {
      const gaps = await takeOvers(fixture.server.database, kind, 1)
      t.diagnostic(`${gaps.map((gap) => gap.toFixed(0)).join(', ')} ms after the kill`)
      assert.ok(Math.min(...gaps) > 0, 'not before the kill')
    })
  }

  test('B120: the host of the holder vanishes: it stops believing first, and the server frees the key', async (t) => {
    const { by, stoppedMs, nextMs } = await cutOff(fixture.server.database, TTL_MS)
    t.diagnostic(`${by}: stopped after ${stoppedMs.toFixed(0)} ms, the next holds after ${nextMs.toFixed(0)} ms`)
    assert.ok(stoppedMs < nextMs)
  })
})

connectionTests(fixture.server.database)
