/** The warning for a replica whose clock is far ahead of the store's. */
import assert from 'node:assert/strict'
import { after, type TestContext, test } from 'node:test'
import { Redis } from 'ioredis'
import { createLeases } from '../../../src/index.js'
import { schedule } from '../../../src/jobs/schedule/index.js'
import { systemEnvironment } from '../../../src/runtime/environment.js'
import { redisStore } from '../../../src/stores/redis.js'
import { establishedRedis } from '../../support/servers/redis.js'
import { until } from '../../support/waiting/until.js'

const server = await establishedRedis()
after(() => server.end())
const MINUTE = 60_000

function replica(t: TestContext, aheadMs: number) {
  const self = { aheadMs, runs: 0, warnings: [] as string[] }
  const system = systemEnvironment()
  const { clock } = system
  const wall = () => clock.wall() + self.aheadMs
  const environment = { ...system, clock: { now: () => clock.now(), timer: clock.timer.bind(clock), wall } }
  const store = redisStore(new Redis({ host: '127.0.0.1', port: server.port, lazyConnect: true }))
  const probes = t.mock.method(store, 'probe').mock
  const onWarning = ({ code, message }) => code === 'HOLDFAST_SCHEDULE_CLOCK' && self.warnings.push(message)
  const leases = createLeases(store, { namespace: t.name.slice(-20).replace(/\W/g, ''), environment, onWarning })
  t.after(() => leases.close())
  async function runJobs() {
    const options = { cron: '* * * * * *', timeZone: 'UTC' }
    for (const key of ['first', 'second']) schedule(leases, key, options, () => void self.runs++)
    await until('the jobs run', async () => self.runs >= 4)
    await Promise.allSettled(probes.calls.map(({ result }) => result))
  }
  return Object.assign(self, { leases, probes, runJobs })
}

const AHEAD = /^This host's clock reads \S+, but the store's reads \S+\. Correct the one that is wrong/

test('a replica that is an hour ahead is warned once, and still runs its jobs', async (t) => {
  const self = replica(t, 60 * MINUTE)
  await self.runJobs()
  await until('it is warned', async () => self.warnings.length > 0)
  assert.equal(self.warnings.length, 1)
  assert.match(self.warnings[0], AHEAD)
})

test('a replica within five minutes asks once, and is warned only when its clock jumps', async (t) => {
  const self = replica(t, 4 * MINUTE)
  await self.runJobs()
  assert.deepEqual([self.warnings, self.probes.callCount()], [[], 1])
  self.aheadMs = 60 * MINUTE
  await until('it is warned', async () => self.warnings.length > 0)
  assert.match(self.warnings[0], AHEAD)
})

test('jobs run if the store does not tell its time', async (t) => {
  const self = replica(t, 60 * MINUTE)
  self.probes.mockImplementation(() => Promise.reject(new Error('denied')))
  await self.runJobs()
  assert.deepEqual([self.warnings, self.probes.callCount()], [[], 1])
})

test('plain leases do not ask for the time', async (t) => {
  const self = replica(t, 60 * MINUTE)
  await self.leases.run('k', () => {})
  assert.deepEqual([self.warnings, self.probes.callCount()], [[], 0])
})
