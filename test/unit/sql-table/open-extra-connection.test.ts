/** Attempts to open the extra connection on a server that never answers. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { virtualEnvironment } from '../../../lab/simulation/index.js'
import { ExtraConnection } from '../../../src/stores/sql-table/pool/extra-connection.js'

const never = () => new Promise(() => {})

function setUp() {
  const env = virtualEnvironment('extra')
  const state = { attemptedAt: [] as number[], open: 0, hasEnded: false }
  const startedAt = env.clock.now()
  function createExtra() {
    state.attemptedAt.push(Math.round(env.clock.now() - startedAt))
    state.open++
    return { end: () => state.open-- }
  }
  const shared = { isFull: () => true, hasEnded: () => state.hasEnded, createExtra }
  const extra = new ExtraConnection(shared, { checkOut: never }, env.clock)
  return { env, state, borrow: (fromPool) => extra.borrow(fromPool, 1_500, true) }
}

test('the attempts become rarer while the silence lasts', async () => {
  const { env, state, borrow } = setUp()
  void borrow(never)
  await env.advance(12_000)
  assert.deepEqual(state.attemptedAt, [100, 600, 1_100, 1_600, 2_100, 3_100, 4_600, 6_600, 9_600])
})

test('no attempt starts while no work is waiting, and none remains after the pool has ended', async () => {
  const { env, state, borrow } = setUp()
  void borrow(() => new Promise((resolve) => env.clock.timer(300, () => resolve({}))))
  await env.advance(3_000)
  assert.equal(state.attemptedAt.length, 1)
  void borrow(never)
  await env.advance(500)
  assert.equal(state.attemptedAt.length, 2)
  state.hasEnded = true
  await env.advance(500)
  assert.equal(state.open, 0)
})
