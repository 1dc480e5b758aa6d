/** Archives, the records of replicas and requests to stop, beside the previous release. */
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { test } from 'node:test'
import { MINUTE, SECOND } from '../support/simulation/fleet.js'
import { mixedFleet } from './mixed-fleet.js'
import { assertPreserved, fieldFacts } from './snapshot.js'
import { BOTH_ORDERS, current, previous, releasesSince } from './versions.js'

const OPTIONS = { cron: '* * * * *', retries: 2, onError() {} }

test(`${previous.name} reads a job with an interval and skips as healthy, and can share its key`, async () => {
  const { fleet, upgrade } = await mixedFleet(current)
  const modern = fleet.replica({ hasSteadyWall: false })
  const options = { cron: '@every 7m', skipWhileRunning: true, maxHoldMs: 30 * MINUTE, catchUpMs: 10 * SECOND }
  modern.schedule(options, () => fleet.starts.length === 1 && modern.sleep(20 * MINUTE))
  await upgrade(previous)
  for (let minute = 0; minute < 40; minute++) {
    await fleet.env.advance(MINUTE)
    const { schedule, state, problem } = await fleet.history()
    assert.deepEqual([schedule.cron, problem], ['@every 7m', undefined])
    assert.match(state, /^(?:new|running|ok)$/)
  }
  // This is a rollback to another expression.
  fleet.replica().schedule({ cron: '*/5 * * * *' })
  await fleet.env.advance(MINUTE)
  await fleet.env.runUntil(modern.leases.close())
  const before = fleet.starts.length
  await fleet.env.advance(40 * MINUTE)
  const { state, problem } = await fleet.history()
  assert.deepEqual([fleet.starts.length - before, state, problem, fleet.warnings], [8, 'ok', undefined, []])
})

const fail = () => Promise.reject(new RangeError('the work failed'))
const untilStopped = ({ signal }) => once(signal, 'abort')
const DETAILS = { details: true }
const RELEASES = releasesSince('0.10.0')

test(`${previous.name} reads and keeps the mark of a run that has failed without recordErrors`, async () => {
  const { fleet, upgrade } = await mixedFleet(current)
  const run = (slot: string, work) => fleet.env.runUntil(fleet.replica().leases.once('job', { slot }, work))
  const markReadBy = async (version) => {
    await fleet.env.advance(MINUTE)
    await upgrade(version)
    const { error, recordErrors } = (await fleet.history('job', DETAILS)).lastFailure
    assert.equal(error, 'RangeError')
    return recordErrors
  }
  await assert.rejects(run('new', fail))
  assert.equal(await markReadBy(previous), false)
  // The failure moves to the archive.
  for (let count = 0; count < 12; count++) await run(`${count}`, () => {})
  assert.equal(await markReadBy(current), false)
  for (const release of RELEASES) {
    await upgrade(release)
    await assert.rejects(run(release.name, fail))
    assert.equal(await markReadBy(current), release.isAtLeast('0.11.0') ? false : undefined)
  }
})

for (const [first, second] of BOTH_ORDERS) {
  test(`${second.name} reads and extends the archive of ${first.name}`, async () => {
    const { fleet, upgrade } = await mixedFleet(first)
    const runFor = async (minutes: number) => {
      const { leases, schedule, sleep } = fleet.replica()
      const options = { ...OPTIONS, retries: 0, catchUpMs: 10 * SECOND, recordErrors: true }
      schedule(options, () => (fleet.starts.length === 1 ? fail() : sleep(SECOND)))
      await fleet.env.advance(minutes * MINUTE)
      await fleet.env.runUntil(leases.close())
    }
    const readWith = async (version) => {
      await upgrade(version)
      const { runs, recent, lastFailure } = await fleet.history('job', DETAILS)
      assert.ok(
        runs.every(({ outcome }) => outcome === 'succeeded'),
        'only the archive has the failure and the misses',
      )
      return {
        recent: recent.map(({ outcome, at, durationMs, count }) => [outcome, at, durationMs, count]),
        failure: [lastFailure.message, lastFailure.error, lastFailure.label, lastFailure.slot],
      }
    }
    await fleet.env.advance(30 * SECOND)
    await runFor(2)
    await fleet.env.advance(3 * MINUTE)
    await runFor(20)
    const before = await readWith(first)
    assert.deepEqual(before.recent.map(([outcome]) => outcome).slice(20), ['missed', 'succeeded', 'failed'])
    assert.match(before.failure[0], /the work failed/)
    assert.deepEqual(await readWith(second), before)
    await runFor(20)
    const after = await readWith(first)
    assert.deepEqual(
      [{ ...after, recent: after.recent.slice(20) }, fleet.warnings],
      [before, ['HOLDFAST_SCHEDULE_MISSED']],
    )
  })
}

for (const [first, second] of BOTH_ORDERS) {
  test(`${second.name} lists the replicas of ${first.name} by job, and takes none of their places`, async () => {
    const { fleet, upgrade } = await mixedFleet(first)
    const start = (key: string, options = {}) => {
      const replica = fleet.replica({ hasSteadyWall: false })
      replica.schedule({ cron: '@daily', ...options }, undefined, key)
      return replica
    }
    start('asleep', { idlePollMs: Number.POSITIVE_INFINITY })
    const [stopped, silent] = [start('stopped'), start('silent')]
    // Together they need more than the first two blocks.
    for (const version of [first, second]) {
      await upgrade(version)
      for (let count = 0; count < 6; count++) start('alive')
      await fleet.env.advance(2 * MINUTE)
    }
    await fleet.env.runUntil(stopped.leases.close())
    void silent.kill()
    await fleet.env.advance(15 * MINUTE)
    for (const [key, count] of Object.entries({ alive: 12, asleep: 1, stopped: 1, silent: 1 })) {
      const { state, list } = (await fleet.history(key, DETAILS)).replicas
      assert.deepEqual(
        list.map((replica) => replica.state),
        Array(count).fill(key),
      )
      assert.equal(state, ['alive', 'asleep'].includes(key) ? 'present' : 'absent')
    }
    assert.deepEqual(fleet.warnings, [])
  })
}

for (const [first, second] of BOTH_ORDERS) {
  for (const [outcome, work, retries] of [
    ['stopped', untilStopped, 0],
    ['stopped', untilStopped, 2],
    ['retry-cancelled', fail, 2],
  ]) {
    test(`${second.name} stops a job of ${first.name} with ${retries} retries for good: ${outcome}`, async () => {
      const { fleet, upgrade } = await mixedFleet(first)
      const options = { ...OPTIONS, cron: '31 * * * *', retries }
      fleet.replica({ skewMs: SECOND, hasSteadyWall: false }).schedule(options, work)
      await upgrade(second)
      const { leases, schedule } = fleet.replica({ hasSteadyWall: false })
      schedule(options)
      await fleet.until('2030-01-01T00:31:00.500Z')
      const result = await fleet.env.runUntil(leases.stopJob('job', { by: 'ana', waitMs: MINUTE }))
      assert.equal(result.outcome, outcome)
      if (outcome === 'stopped') assert.equal(result.run.stoppedBy, 'ana')
      await fleet.until('2030-01-01T01:00Z')
      assert.deepEqual([fleet.starts.map(({ replica }) => replica), fleet.warnings], [['replica 1'], []])
    })
  }
}

test('the keys and fields of archives, replicas and stops', () =>
  assertPreserved(
    /^#holdfast-replica-N.keys: string$.*^job#holdfast-control.stop.fence: string$.*archive.message.text: string$/ms,
    async (version) => {
      const { fleet } = await mixedFleet(version)
      const facts: string[] = []
      const record = async (name, call) => facts.push(...fieldFacts(name, await fleet.env.runUntil(call)))
      fleet.intercept = ({ method, name, args }) => {
        if (method === 'writeRecord' && name.includes('#holdfast-'))
          facts.push(...fieldFacts(name.replace(/\d+$/, 'N'), JSON.parse(args[1].value)))
      }
      const { leases, schedule } = fleet.replica({ hasSteadyWall: false })
      schedule({ ...OPTIONS, recordErrors: true }, (lease) => fleet.starts.length > 1 || untilStopped(lease))
      await fleet.env.advance(65 * SECOND)
      await record('stop', leases.stopJob('job', { waitMs: MINUTE }))
      await fleet.env.advance(15 * MINUTE)
      await record('status', leases.history('job', DETAILS))
      await record('replicas', leases.replicas())
      return facts
    },
  ))
