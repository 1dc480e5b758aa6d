import assert from 'node:assert/strict'
import { test } from 'node:test'
import { setImmediate as turn } from 'node:timers/promises'
import { SharedRead } from '../../../src/dashboard/shared-read.js'

/** Each timer fires at once, so a viewer gives up on every read that the test has not answered. */
function setUp() {
  let now = 0
  const clock = { now: () => now, wall: () => now, timer: (_, fire) => setImmediate(fire) && { cancel() {} } }
  const reads: ((value: unknown) => void)[] = []
  const shared = new SharedRead(clock, 5_000, () => new Promise((resolve) => reads.push(resolve)), true)
  const view = async (seconds: number) => {
    now = seconds * 1_000
    const { last, doubt } = await shared.get()
    return `${last?.value}, ${doubt ? (doubt.error ?? 'waiting') : 'trusted'}, ${reads.length} reads`
  }
  const answer = (seconds: number, value: unknown) => {
    now = seconds * 1_000
    reads.at(-1)(value)
    return turn()
  }
  return { shared, view, answer }
}

test('a result is trusted only while it is recent and no read has failed since', async () => {
  const { view, answer } = setUp()
  assert.equal(await view(0), 'undefined, waiting, 1 reads')
  await answer(0, 'a')
  assert.equal(await view(4), 'a, trusted, 1 reads')
  assert.equal(await view(5), 'a, trusted, 2 reads')
  assert.equal(await view(15), 'a, waiting, 2 reads')
  await answer(20, Promise.reject(new Error('refused')))
  assert.equal(await view(24), 'a, refused, 2 reads')
  assert.equal(await view(25), 'a, refused, 3 reads')
  await answer(25, 'b')
  assert.equal(await view(25), 'b, trusted, 3 reads')
})

test('the store rests after two slow reads, unless a change came during the last', async () => {
  const { shared, view, answer } = setUp()
  await view(0)
  await answer(4, 'a')
  assert.equal(await view(9), 'a, trusted, 2 reads')
  await answer(13, 'b')
  assert.equal(await view(32), 'b, trusted, 2 reads')
  assert.equal(await view(33), 'b, trusted, 3 reads')
  shared.expire()
  await answer(37, 'c')
  assert.equal(await view(37), 'c, trusted, 4 reads')
})
