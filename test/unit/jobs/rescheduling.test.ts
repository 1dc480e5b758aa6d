/** A schedule is stopped and replaced while its job hangs or awaits a retry, at a round trip of 60 ms. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { OPERATOR_API } from '../../../src/jobs/operator-api.js'
import { createFleet, MINUTE, SECOND } from '../../support/simulation/fleet.js'

const DUE = Date.parse('2030-01-01T02:00Z')
const NIGHTLY = { cron: '0 2 * * *', retries: 2 }

function setUp() {
  const fleet = createFleet('2030-01-01T01:59Z')
  const alerts = []
  const onAlert = ({ outcome, plannedAt }) => alerts.push(`${outcome} ${(plannedAt - DUE) / MINUTE}`)
  const start = (replica, options, work) => replica.schedule({ onAlert, onError() {}, ...options }, work)
  return { fleet, alerts, start, replica: fleet.replica({ ttlMs: 10 * SECOND }) }
}

test('a stopped schedule alerts for missed times until its run has ended', async () => {
  const { fleet, alerts, start, replica } = setUp()
  const job = start(replica, { cron: '*/10 * * * *' }, () => replica.sleep(35 * MINUTE))
  await fleet.until(DUE + MINUTE)
  void job.stop().then(() => start(replica, { cron: '7 * * * *' }))
  await fleet.until(DUE + 70 * MINUTE)
  assert.deepEqual(alerts.slice(0, 2), ['missed 10', 'missed 20'])
  assert.deepEqual(fleet.started(), ['2030-01-01T02:00', '2030-01-01T03:07'])
})

test('a failure that the new schedule will not retry is reported at once, and no retry is announced', async () => {
  for (const edit of [{ cron: '0 14 * * *' }, { timeZone: 'Asia/Tokyo' }, { retries: 0 }, { catchUpMs: SECOND }])
    for (const ending of ['failed', 'unknown']) {
      const { fleet, alerts, start, replica } = setUp()
      const job = start(replica, NIGHTLY, () => {
        void job.stop()
        return ending === 'failed' ? assert.fail() : replica.kill()
      })
      await fleet.until(DUE + 15 * SECOND)
      assert.equal((await fleet.history()).retry.attempt, 2)
      start(ending === 'failed' ? replica : fleet.replica(), { ...NIGHTLY, ...edit })
      await fleet.env.advance(25 * SECOND)
      const { retry, problem } = await fleet.history()
      assert.deepEqual([retry, problem, alerts], [undefined, 'failed', [`${ending} 0`]], JSON.stringify(edit))
    }
})

test('a retry that happens causes no alert, whether the new schedule starts it or a remaining replica', async () => {
  for (const [cron, isStopped] of [
    ['0 2,14 * * *', true],
    ['0 14 * * *', false],
  ]) {
    const { fleet, alerts, start, replica } = setUp()
    const work = (_lease, { attempt }) => assert.equal(attempt, 3)
    const job = start(replica, NIGHTLY, work)
    await fleet.until(DUE + SECOND)
    if (isStopped) await fleet.env.runUntil(job.stop())
    start(fleet.replica(), { ...NIGHTLY, cron }, work)
    await fleet.env.advance(5 * MINUTE)
    assert.deepEqual([await fleet.outcomes(), alerts], [['succeeded', 'failed', 'failed'], []], cron)
    assert.deepEqual(fleet.warnings, [])
  }
})

test('during a deploy, Rerun does not repeat a retry that a remaining replica is about to start', async () => {
  for (const edit of [{ cron: '0 14 * * *' }, { retries: 0 }]) {
    const { fleet, start, replica } = setUp()
    const work = (_lease, { attempt, triggered }) => assert.ok(triggered || attempt === 7)
    start(replica, { ...NIGHTLY, retries: 8 }, work)
    await fleet.until(DUE + SECOND)
    while (fleet.starts.length < 6) await fleet.env.advance(SECOND)
    start(fleet.replica(), { ...NIGHTLY, ...edit }, work)
    const operator = fleet.replica().leases[OPERATOR_API]
    await fleet.env.advance(5 * SECOND)
    assert.equal((await fleet.history()).retry?.attempt, 7)
    assert.equal(await fleet.env.runUntil(operator.rerun('job', new Date(DUE), 'operator')), 'queued')
    await fleet.env.advance(5 * MINUTE)
    assert.deepEqual([fleet.starts.length, (await fleet.outcomes())[0]], [7, 'succeeded'])
    assert.deepEqual(fleet.warnings, [])
  }
})
