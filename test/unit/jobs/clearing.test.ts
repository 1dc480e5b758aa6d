/** `clearHistory()` for a job that is still scheduled, or whose last run has not ended. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { virtualEnvironment } from '../../../lab/simulation/index.js'
import { createLeases, sleep } from '../../../src/index.js'
import { schedule } from '../../../src/jobs/schedule/index.js'
import { memoryServer } from '../../../src/stores/memory.js'
import { HOUR, MINUTE, SECOND } from '../../support/simulation/fleet.js'

const PLANNED = Date.parse('2030-01-01T00:05Z')

/** The job is planned for five minutes past each hour, and its runs take ten minutes. */
function createWorld({ retries = 0, fails = false } = {}) {
  const env = virtualEnvironment('clearing', { wallMs: PLANNED - MINUTE })
  const server = memoryServer({ environment: env })
  const connect = () => createLeases(server.connect(), { environment: env, onWarning() {} })
  const started: number[] = []
  function replica() {
    const options = { cron: '5 * * * *', retries, recordErrors: true, onError() {}, onAlert() {} }
    return schedule(connect(), 'job', options, async (lease, { plannedAt }) => {
      started.push(plannedAt.getTime())
      await sleep(env.clock, 5 * MINUTE)
      lease.reportProgress({ done: 1, total: 2 })
      await sleep(env.clock, 5 * MINUTE)
      if (fails) throw new Error('the run failed')
    })
  }
  const operator = connect()
  const clear = async () => assert.equal(await env.runUntil(operator.clearHistory('job')), true)
  return { env, started, replica, clear, history: () => env.runUntil(operator.history('job')) }
}

test('a time that falls in a deploy is caught up, although the live job has just been cleared', async () => {
  const { env, started, replica, clear } = createWorld()
  const old = replica()
  await env.advance(30 * SECOND)
  await clear()
  await env.advance(10 * SECOND)
  await env.runUntil(old.stop())
  await env.advance(30 * SECOND)
  replica()
  await env.advance(MINUTE)
  assert.deepEqual(started, [PLANNED])
})

for (const retries of [0, 2])
  for (const fails of [false, true]) {
    const run = `a run that ${fails ? 'fails' : 'succeeds'} with ${retries} retries`

    test(`a job that is stopped everywhere stays cleared after ${run}`, async () => {
      const { env, started, replica, clear, history } = createWorld({ retries, fails })
      const jobs = [replica(), replica()]
      await env.advance(2 * MINUTE)
      for (const job of jobs) void job.stop()
      await clear()
      await env.advance(3 * HOUR)
      assert.deepEqual(started, [PLANNED])
      assert.equal(await history(), null)
    })

    test(`a job that another replica still schedules is listed again, with ${run}`, async () => {
      const { env, replica, clear, history } = createWorld({ retries, fails })
      const runner = replica()
      await env.advance(2 * MINUTE)
      replica()
      void runner.stop()
      await env.advance(MINUTE)
      await clear()
      await env.advance(9 * MINUTE)
      const { schedule, runs } = await history()
      assert.deepEqual([schedule.cron, runs.at(-1).outcome], ['5 * * * *', fails ? 'failed' : 'succeeded'])
    })
  }

test('an earlier clearing does not hide the last run of a schedule', async () => {
  const { env, replica, clear, history } = createWorld()
  const first = replica()
  await env.advance(10 * SECOND)
  await env.runUntil(first.stop())
  await clear()
  const second = replica()
  await env.advance(2 * MINUTE)
  await env.runUntil(second.stop())
  assert.equal((await history()).runs[0].outcome, 'succeeded')
})
