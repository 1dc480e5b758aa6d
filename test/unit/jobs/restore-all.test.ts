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

for (const [how, lostAt, graceMs] of [
  ['soon after its run', '01:00:05', 0],
  ['after a grace period', '01:00:32', 15 * SECOND],
] as const)
  test(`a replica restores a run ${how}, although the store has kept its report`, async () => {
    const fleet = createFleet('2030-01-01T00:58:40Z')
    fleet.keepsWrites = true
    const replica = fleet.replica({ hasSteadyWall: false })
    for (let index = 0; index < 310; index++) replica.schedule({ cron: '0 9 * * *' }, () => {}, `job-${index}`)
    replica.schedule(DAILY, () => assert.fail())
    await fleet.until(`2030-01-01T${lostAt}Z`)
    await fleet.restore(Date.parse('2030-01-01T00:59:55Z'))
    assert.deepEqual(await fleet.outcomes(), [])
    if (graceMs > 0) fleet.store = 'grace'
    await fleet.env.advance(graceMs)
    fleet.store = 'up'
    await fleet.env.advance(30 * SECOND)
    assert.deepEqual(await fleet.outcomes(), ['failed'])
  })

test('a replica whose first report has yet to be stored restores its histories too', async () => {
  const fleet = createFleet('2030-01-01T00:58:00Z')
  fleet.store = 'grace'
  const replica = fleet.replica({ hasSteadyWall: false })
  const keys = Array.from({ length: 310 }, (_, index) => `job-${index}`)
  for (const key of keys) replica.schedule({ cron: '0 9 * * *' }, () => {}, key)
  const countListed = async () => (await Promise.all(keys.map((key) => fleet.history(key)))).filter(Boolean).length
  await fleet.env.advance(31 * SECOND)
  fleet.store = 'up'
  await fleet.env.advance(12 * SECOND)
  assert.deepEqual((await fleet.history(keys[0], { details: true })).replicas.list, [])
  assert.equal(await countListed(), keys.length)
  fleet.loseData()
  await fleet.env.advance(MINUTE)
  assert.equal(await countListed(), keys.length)
})
