/** A bundler can load holdfast twice for one `Leases`, as Next.js does. Here the second copy is the CommonJS build. */
import assert from 'node:assert/strict'
import { createRequire } from 'node:module'
import { test } from 'node:test'
import { schedule } from '../../../src/jobs/schedule/index.js'
import { createFleet, MINUTE } from '../../support/simulation/fleet.js'

const copy = createRequire(import.meta.url)('../../../bundle/cjs/cron.js')
const NIGHTLY = { cron: '0 2 * * *' }

test('schedules from two copies share the limit, the replica and the check for duplicates', async () => {
  assert.notEqual(copy.schedule, schedule)
  const fleet = createFleet('2030-01-01T01:59Z')
  const { leases, sleep } = fleet.replica({ maxRunningJobs: 1 })
  const log = []
  const work = async () => {
    log.push('start')
    await sleep(MINUTE)
    log.push('end')
  }
  schedule(leases, 'a', NIGHTLY, work)
  copy.schedule(leases, 'b', NIGHTLY, work)
  await fleet.until('2030-01-01T02:05Z')
  assert.deepEqual(log, ['start', 'end', 'start', 'end'])
  const replicas = await fleet.env.runUntil(leases.replicas())
  assert.deepEqual([replicas.map(({ jobCount }) => jobCount), fleet.warnings], [[2], []])
  copy.schedule(leases, 'a', NIGHTLY, work)
  assert.throws(() => copy.schedule(leases, 'a', NIGHTLY, () => {}), /another function/)
})
