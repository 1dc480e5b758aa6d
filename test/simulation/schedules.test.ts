/** The shipped core and quorum through random schedules; `holdfast simulate` plays as many as you like. */
import assert from 'node:assert/strict'
import { describe, test } from 'node:test'
import { ASSUMPTIONS, play, type Setting, scheduleOf } from '../../src/simulation/index.js'
import { simulate } from '../support/simulation/simulated-schedules.js'

const SCHEDULES = 2_500

describe('whatever goes wrong, one holder at a time, and fences that grow', () => {
  for (const members of [3, 5]) {
    for (const memory of ['kept', 'lost'] as const) {
      test(`${members} members, memory ${memory} in a restart: ${SCHEDULES} schedules`, async () => {
        const { leases, refused, overlaps } = await simulate({ members, memory }, SCHEDULES)
        assert.ok(leases > 5 * SCHEDULES && refused > SCHEDULES / 5, 'too little has happened to say anything')
        assert.equal(overlaps, 0)
      })
    }
  }
  test('an even number of members', async () => void (await simulate({ members: 4, memory: 'lost' }, 500)))
})

describe('with an assumption broken on purpose two hold at once, and the fence refuses whatever comes too late', () => {
  for (const breaks of ASSUMPTIONS) {
    test(breaks, async () => {
      const { overlaps, refused } = await simulate({ members: 3, memory: 'lost', breaks }, 150)
      assert.ok(overlaps > 0, 'nothing was broken')
      assert.ok(refused > 0, 'no write came too late')
    })
  }
})

test('the same seed gives the same history, another seed another', async () => {
  const setting: Setting = { members: 3, memory: 'lost' }
  const historyOf = async (seed: number) => (await play(scheduleOf(seed, setting), true)).history
  for (let seed = 1; seed <= 20; seed++) {
    const [one, two, next] = [await historyOf(seed), await historyOf(seed), await historyOf(seed + 1)]
    assert.deepEqual(two.moments, one.moments)
    assert.equal(two.fingerprint, one.fingerprint)
    assert.notEqual(next.fingerprint, one.fingerprint)
  }
})
