/** Archives, the records of replicas and requests to stop, beside releases that have none of them. */
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { test } from 'node:test'
import { MINUTE, SECOND } from '../support/simulation/fleet.js'
import { mixedFleet } from './mixed-fleet.js'
import { current, releases } from './versions.js'

const OPTIONS = { cron: '* * * * *', retries: 2, onError() {} }

for (const old of releases('schedule')) {
  test(`${old.name} does not retry a stopped run, and neither shows nor harms the new records`, async () => {
    const { fleet, upgrade } = await mixedFleet(current)
    const wait = (promise) => fleet.env.runUntil(promise)
    const { leases: operator } = fleet.replica()
    const details = () => wait(operator.history('job', { details: true }))
    const modern = fleet.replica({ skewMs: SECOND, hasSteadyWall: false })
    modern.schedule(
      { ...OPTIONS, recordErrors: true },
      ({ signal }) => fleet.starts.length > 1 || once(signal, 'abort'),
    )
    await upgrade(old)
    fleet.replica().schedule(OPTIONS, (_lease, _run, self) => self.sleep(40 * SECOND))
    await fleet.env.advance(65 * SECOND)
    assert.equal((await wait(operator.stopJob('job', { by: 'ana', waitMs: MINUTE }))).outcome, 'stopped')
    await fleet.until('2030-01-01T00:45:30Z')
    await wait(modern.leases.close())
    await fleet.until('2030-01-01T00:48:10Z')
    assert.equal((await wait(operator.stopJob('job'))).outcome, 'unsupported')
    await fleet.env.advance(40 * SECOND)

    const { recent, lastFailure, replicas } = await details()
    assert.deepEqual(
      recent.map(({ outcome }) => outcome),
      [...Array(17).fill('succeeded'), 'failed'],
    )
    assert.match(lastFailure.message, /stopped by ana/)
    assert.deepEqual([replicas.state, fleet.starts.length, fleet.warnings], ['unknown', 18, []])
    const reader = (await old.load('.')).createLeases(fleet.server.connect(), { environment: fleet.env })
    const listed = []
    for await (const { key, state } of reader.jobs()) listed.push([key, state])
    assert.deepEqual(listed, [['job', 'ok']])

    await wait(reader.clearHistory('job'))
    await fleet.env.advance(MINUTE)
    const cleared = await details()
    assert.deepEqual([cleared.recent.length, cleared.lastFailure], [1, undefined])
  })
}
