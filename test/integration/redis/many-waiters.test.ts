import assert from 'node:assert/strict'
import { describe, test } from 'node:test'
import { waitQuietly } from '../../support/contention.js'

/** Every process with another client library. The whole of it is `npm run soak -- contention 60 redis`; how they take turns is `redis-line.test.ts`. */
const SIZE = { store: 'redis', processes: 5, waiters: 4, seconds: 4 } as const

describe('5 processes x 4 waiters on one key of a Redis server', () => {
  test('19 waiters behind one holder wait quietly: for less than polling every 50 ms costs', async (t) => {
    const { waiting, polling } = await waitQuietly(SIZE, 50)
    const used = `${waiting.toFixed(3)} s of CPU in ${SIZE.seconds} s; polling ${polling.toFixed(3)} s`
    t.diagnostic(used)
    assert.ok(waiting < polling, used)
  })
})
