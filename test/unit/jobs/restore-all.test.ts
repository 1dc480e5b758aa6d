/** How soon a replica writes its histories back into a store that has lost them. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { createFleet, MINUTE, SECOND } from '../../support/simulation/fleet.js'

const DAILY = { cron: '0 1 * * *', onError() {} }

for (const [count, loss] of [
  [1, 'everything'],
  [310, 'everything'],
  [310, 'the runs'],
] as const)
  test(`a replica with ${count} schedules restores them within a minute of losing ${loss}`, async () => {
    const fleet = createFleet('2030-01-01T00:59:00Z')
    fleet.keepsWrites = true
    const replica = fleet.replica({ hasSteadyWall: false })
    const keys = Array.from({ length: count }, (_, index) => `job-${index}`)
    for (const key of keys) replica.schedule(DAILY, () => assert.fail(), key)
    await fleet.until('2030-01-01T01:02:05Z')
    if (loss === 'everything') fleet.loseData()
    else await fleet.restore(Date.parse('2030-01-01T00:59:50Z'))
    await fleet.env.advance(MINUTE)
    for (const key of keys) assert.deepEqual(await fleet.outcomes(key), ['failed'], key)
    assert.equal(fleet.starts.length, count)
    const before = replica.sent
    await fleet.env.advance(120 * SECOND)
    assert.ok(replica.sent - before < 150, `${replica.sent - before} requests afterwards`)
  })
