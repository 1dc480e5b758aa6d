/** Who is dead or has vanished keeps no key: one of each. Twenty and five are `npm run soak -- session-take-over`. */
import assert from 'node:assert/strict'
import { describe, test } from 'node:test'
import { postgresBed } from '../../support/postgres-bed.js'
import { cutOff, freedWithinMs, PROMPT_MS, takeOvers } from '../../support/session-take-over.js'

const TTL_MS = 3_000
const bed = await postgresBed(['listen_addresses=*'])

describe('the next holder on PostgreSQL', () => {
  for (const kind of ['library', 'run'] as const) {
    test(`${kind}: after a kill -9`, async (t) => {
      const gaps = await takeOvers(bed.server.database, kind, 3)
      t.diagnostic(`${gaps.map((gap) => gap.toFixed(0)).join(', ')} ms after the kill`)
      assert.ok(Math.max(...gaps) < PROMPT_MS)
    })
  }

  test('B120: the host of the holder vanishes: it stops believing first, and the server frees the key in time', async (t) => {
    const { by, stoppedMs, nextMs } = await cutOff(bed.server.database, TTL_MS)
    t.diagnostic(`${by}: stopped after ${stoppedMs.toFixed(0)} ms, the next holds after ${nextMs.toFixed(0)} ms`)
    assert.ok(stoppedMs < nextMs)
    assert.ok(nextMs < freedWithinMs(TTL_MS) + 1_000)
  })
})
