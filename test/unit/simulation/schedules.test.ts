/** A short simulation. The simulation tier runs many more schedules. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { play, scheduleOf } from '../../../lab/simulation/index.js'
import { simulate } from '../../support/simulation/simulated-schedules.js'

test('300 random fault schedules never have two holders at once', async () => {
  const { leases, refused, overlaps } = await simulate({ members: 3, memory: 'lost' }, 300)
  assert.ok(leases > 1_500 && refused > 0, 'the schedules exercised too little')
  assert.equal(overlaps, 0)
})

test("in every fourth schedule, waiters join the quorum's queue and get the key from there", async () => {
  const seeds: number[] = []
  for (let seed = 1; seed <= 12; seed++) {
    const { moments } = (await play(scheduleOf(seed, { members: 3, memory: 'kept' }), true)).history
    const attemptsOf = (client: string) =>
      moments.flatMap(({ who, what }) => (who === client && what.startsWith('attempt') ? [what] : [])).join('\n')
    if (['A', 'B', 'C'].some((client) => /queued\nattempt: granted/.test(attemptsOf(client)))) seeds.push(seed)
  }
  assert.deepEqual(seeds, [4, 8, 12])
})
