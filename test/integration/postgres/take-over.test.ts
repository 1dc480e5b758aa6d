/** Who is dead or has vanished keeps no key: one of each. Twenty and five are `npm run soak -- session-take-over`. */
import assert from 'node:assert/strict'
import { describe, test } from 'node:test'
import { postgresBed } from '../../support/postgres-bed.js'
import { connectionTests } from '../../support/session-connections.js'
import { cutOff, takeOvers } from '../../support/session-take-over.js'

const TTL_MS = 3_000
const bed = await postgresBed()

describe('the next holder on PostgreSQL', () => {
  for (const kind of ['library', 'run'] as const) {
    test(`${kind}: after a kill -9`, async (t) => {
      const gaps = await takeOvers(bed.server.database, kind, 1)
      t.diagnostic(`${gaps.map((gap) => gap.toFixed(0)).join(', ')} ms after the kill`)
      assert.ok(Math.min(...gaps) > 0, 'not before the kill')
    })
  }

  test('B120: the host of the holder vanishes: it stops believing first, and the server frees the key', async (t) => {
    const { by, stoppedMs, nextMs } = await cutOff(bed.server.database, TTL_MS)
    t.diagnostic(`${by}: stopped after ${stoppedMs.toFixed(0)} ms, the next holds after ${nextMs.toFixed(0)} ms`)
    assert.ok(stoppedMs < nextMs)
  })
})

connectionTests(bed.server.database)
