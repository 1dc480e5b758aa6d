/** Runs the core and the quorum store through random fault schedules. Use `holdfast simulate` for longer runs. */

import assert from 'node:assert/strict'
import { describe, test } from 'node:test'
import { ASSUMPTIONS, check, play, type Setting, scheduleOf } from '../../lab/simulation/index.js'
import { simulate } from '../support/simulation/simulated-schedules.js'

describe('random faults never break mutual exclusion or token order', () => {
  for (const members of [3, 5]) {
    for (const memory of ['kept', 'lost'] as const) {
      // The mutants use this setting, so the unmodified code must pass every seed that catches one.
      // The quick tests run the first 300 of those 500 seeds.
      const [schedules, firstSeed] = members === 3 && memory === 'lost' ? [200, 301] : [50, 1]
      test(`${members} members, data ${memory} on restart: ${schedules} schedules`, async () => {
        const { leases, refused, overlaps } = await simulate({ members, memory }, schedules, firstSeed)
        assert.ok(leases > 5 * schedules && refused > schedules / 5, 'the schedules exercised too little')
        assert.equal(overlaps, 0)
      })
    }
  }
  test('an even number of members', async () => void (await simulate({ members: 4, memory: 'lost' }, 50)))
})

describe('split votes that are too rare for the seeds above', () => {
  for (const [seed, memory, description] of [
    [28_885, 'lost', 'the last request of a rival that gave way completes a majority'],
    [18_437, 'kept', 'inspections at different times show a majority for a rival that has left'],
    [12_419, 'lost', 'a rival that has left gets a majority without the arbiter'],
    [11_795, 'kept', 'a loser needs more than the call timeout to see that the winner stays'],
  ] as const)
    test(description, async () => assert.deepEqual(check(await play(scheduleOf(seed, { members: 3, memory }))), []))
})

describe('a broken assumption causes overlaps, but fencing rejects every stale write', () => {
  for (const breaks of ASSUMPTIONS) {
    test(breaks, async () => {
      const { overlaps, refused } = await simulate({ members: 3, memory: 'lost', breaks }, 75)
      assert.ok(overlaps > 0, 'no overlap occurred')
      assert.ok(refused > 0, 'no stale write occurred')
    })
  }
})

test('the history is determined by the seed', async () => {
  const setting: Setting = { members: 3, memory: 'lost' }
  const historyOf = async (seed: number) => (await play(scheduleOf(seed, setting), true)).history
  for (let seed = 1; seed <= 20; seed++) {
    const [one, two, next] = [await historyOf(seed), await historyOf(seed), await historyOf(seed + 1)]
    assert.deepEqual(two.moments, one.moments)
    assert.equal(two.fingerprint, one.fingerprint)
    assert.notEqual(next.fingerprint, one.fingerprint)
  }
})
