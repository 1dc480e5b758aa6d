/** What the dashboard and the CLI say about consecutive missed times, which share one entry of the history. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { describeUndone } from '../../../src/display/undone.js'
import { createFleet, DAY, HOUR, MINUTE } from '../../support/simulation/fleet.js'

const FIRST = Date.parse('2030-01-01T02:30Z')

test('after three missed nights, each rerun leaves the others in view', async () => {
  const fleet = createFleet('2030-01-01T02:00Z')
  const first = fleet.replica()
  first.schedule({ cron: '30 2 * * *' })
  await fleet.env.advance(MINUTE)
  void first.kill()
  await fleet.until(FIRST + 2 * DAY + 5 * HOUR)
  const replica = fleet.replica()
  replica.schedule({ cron: '30 2 * * *' })
  await fleet.env.advance(MINUTE)
  assert.equal((await fleet.history()).runs[0].count, 3)
  for (const [night, expected] of [
    [2, /^2 planned times .*: 2 missed before 2030-01-03/],
    [0, /^1 planned time .*: 1 missed before 2030-01-03/],
    [0, /^1 planned time /],
    [1, /^$/],
  ]) {
    const plannedAt = new Date(FIRST + night * DAY)
    await fleet.env.runUntil(replica.leases.triggerJob('job', { plannedAt, waitMs: MINUTE }))
    const job = await fleet.history()
    assert.equal(job.state, 'ok')
    assert.match(describeUndone(job) ?? '', expected)
  }
})
