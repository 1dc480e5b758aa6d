import assert from 'node:assert/strict'
import { test } from 'node:test'
import { formatHistory } from '../../../src/cli/output/jobs.js'
import { explain } from '../../../src/display/job-reasons.js'
import { HistoryRecord } from '../../../src/jobs/history/record.js'
import { statusOf } from '../../../src/jobs/history/status.js'
import { SlotRecord } from '../../../src/jobs/slot-record.js'
import { testLeases } from '../../../src/verification/testing/index.js'
import { createFleet, MINUTE } from '../../support/simulation/fleet.js'

const NOW = 200_000

/** The job misses the window from 60 s to 70 s. */
function statusAfterMiss(run, isRecorded: boolean) {
  const record = new HistoryRecord('k', [])
  record.putRun({ slot: 'manual', attempt: 1, label: 'vm', outcome: 'succeeded', ...run }, run.startedAt)
  if (isRecorded) record.addMisses([60_000], 0, NOW)
  const next = isRecorded ? 240_000 : 60_000
  record.register({ cron: '* * * * *', timeZone: 'UTC', since: 0, next, due: next + 10_000, laterDue: 400_000 }, NOW)
  return statusOf(record, new SlotRecord('k', []), () => true, NOW)
}

test('a miss is listed by its planned time, and blamed only on a run that filled its window', () => {
  for (const isRecorded of [false, true])
    for (const [run, isBlamed, first] of [
      [{ startedAt: 80_000, endedAt: 81_000 }, false, 'succeeded'],
      [{ startedAt: 80_000, outcome: 'running' }, false, 'running'],
      [{ startedAt: 50_000, endedAt: 61_000 }, false, 'missed'],
      [{ startedAt: 50_000, endedAt: 75_000 }, true, 'missed'],
      [{ startedAt: 50_000, outcome: 'running' }, true, 'missed'],
    ]) {
      const job = statusAfterMiss(run, isRecorded)
      const why = explain(job, NOW)
      assert.match(why, /no start is recorded/)
      assert.deepEqual([job.state, why.includes('still running'), job.runs[0].outcome], ['overdue', isBlamed, first])
    }
})

test('a miss does not hide the crash before it', () => {
  for (const outcome of ['unknown', 'succeeded']) {
    const job = statusAfterMiss({ startedAt: 1_000, endedAt: 2_000 }, false)
    const runs = job.runs.map((run) => (run.outcome === 'missed' ? run : { ...run, outcome }))
    const why = explain({ ...job, runs }, NOW)
    assert.equal(/^no start is recorded.*; the last run, on vm, has no recorded end/.test(why), outcome === 'unknown')
  }
})

test('a run that reached its maximum hold time names the option', () => {
  const runs = [{ outcome: 'lost', label: 'vm', error: 'LeaseLostError ERR_LEASE_LOST max-hold' }]
  assert.match(explain({ problem: 'failed', runs }, NOW), /longer than --max-hold or maxHoldMs/)
})

test('a run that a shutdown interrupts says so, and names what to raise', async () => {
  const aborts = ({ signal }) =>
    new Promise((_, reject) => signal.addEventListener('abort', () => reject(new Error('aborted'))))
  const returns = ({ signal }) => new Promise((resolve) => signal.addEventListener('abort', resolve))
  for (const work of [aborts, returns, () => new Promise(() => {})]) {
    const fleet = createFleet('2030-01-01T00:59Z')
    const { leases, schedule } = fleet.replica()
    schedule({ cron: '@hourly' }, work)
    await fleet.env.advance(2 * MINUTE)
    await fleet.env.runUntil(leases.close({ drainMs: 15_000 }))
    const job = await fleet.history('job', { details: true })
    const history = formatHistory(job, [], fleet.now(), null)
    for (const text of [fleet.messages.join(), explain(job, fleet.now()), history])
      assert.match(text, /process shut down.*raise drainMs/)
    assert.match(history, /lost \(the process shut down\)/)
    assert.doesNotMatch(history, /ERR_LEASE_LOST/)
    assert.equal(job.runs[0].error, 'LeaseLostError ERR_LEASE_LOST closed')
  }
})

test('a scheduled command that TERM has ended names --drain, unless an operator stopped it', () => {
  const advises = (run, schedule = { cron: '@daily', timeZone: 'UTC' }) =>
    /--drain/.test(explain({ problem: 'failed', schedule, runs: [{ outcome: 'failed', attempt: 1, ...run }] }, NOW))
  const errors = ['killed by SIGTERM', 'exit status 143', 'exit status 1', 'stopped by ada']
  assert.deepEqual(
    errors.map((error) => advises({ error })),
    [true, true, false, false],
  )
  assert.equal(advises({ error: errors[0] }, { everyMs: MINUTE }), false)
})

test('a failure says where its message is, also after a later success', async () => {
  await using clock = testLeases()
  const { leases } = clock
  await assert.rejects(leases.once('k', { slot: 'a' }, () => Promise.reject(new Error('secret'))))
  assert.match(
    explain(await leases.history('k', { details: true }), 0),
    /failed \(Error\); error messages are not stored.*log.*onError/,
  )
  assert.doesNotMatch(explain(await leases.history('k'), 0), /not stored/)
  await leases.once('k', { slot: 'b' }, () => {})
  assert.match(
    formatHistory(await leases.history('k', { details: true }), [], 0, null),
    /error messages are not stored/,
  )
})

test('a misplaced heartbeat and a missing count are named', async () => {
  await using clock = testLeases()
  const work = () => {}
  await assert.rejects(clock.leases.run('k', { heartbeat: 'thread' }, work), /use connect\(url/)
  await assert.rejects(clock.leases.semaphore('k', { limit: 2 }).runMany(work), /the count is missing/)
})
