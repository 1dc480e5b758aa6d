/** The states of a planned time, and the decision whether it starts. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { decideStart } from '../../../src/jobs/schedule/decisions.js'
import { planTime } from '../../../src/jobs/schedule/planned-time.js'
import { createFleet, HOUR, SECOND } from '../../support/simulation/fleet.js'

const newTime = () => planTime({ jitterMs: 0 }, 0)
const decide = (time, facts = {}) => Object.values(decideStart(time, { now: 0, leftMs: HOUR, ...facts })).join(': ')

test('a decision names its reason, and changes nothing', () => {
  const time = Object.freeze(newTime())
  for (const [facts, decision] of [
    [{}, 'start: due'],
    [{ leftMs: 0 }, 'start: due'],
    [{ leftMs: -1 }, 'wait: window-closed'],
    [{ isScheduleStopped: true }, 'wait: schedule-stopped'],
    [{ wasPaused: true, leftMs: -1 }, 'finished: paused'],
    [{ wasStopped: true, wasPaused: true }, 'finished: stopped'],
    [{ isPassed: true, wasPaused: true }, 'finished: passed'],
    [{ isInSlots: true, isPassed: true }, 'finished: used'],
  ])
    assert.equal(decide(time, facts), decision)
})

test('a retry waits for its delay, and only a rerun replaces an ending', () => {
  const time = newTime()
  time.sawAttempt(1)
  assert.equal(time.state, 'attempted')
  time.awaitRetry(SECOND)
  time.sawAttempt(1)
  assert.deepEqual(
    [time.state, decide(time), decide(time, { now: SECOND })],
    ['awaiting-retry', 'wait: backoff', 'start: retry'],
  )
  time.finish('paused')
  time.sawAttempt(2)
  time.awaitRetry(0)
  time.finish('used')
  assert.equal(decide(time), 'finished: paused')
  time.finish('rerun')
  assert.equal(time.state, 'rerun')
})

test('the replicas of a paused job each skip its time once', async () => {
  const fleet = createFleet('2030-01-01T01:59Z')
  const replicas = [fleet.replica(), fleet.replica()]
  for (const each of replicas) each.schedule({ cron: '0 2 * * *' })
  await fleet.until('2030-01-01T01:59:30Z')
  await fleet.env.runUntil(replicas[0].leases.pauseJob('job'))
  await fleet.until('2030-01-01T04:00Z')
  assert.deepEqual([fleet.starts, fleet.events.map(({ outcome }) => outcome)], [[], ['skipped', 'skipped']])
})
