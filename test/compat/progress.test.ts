/** Histories that have the counts of `reportProgress()`, after an upgrade and after a rollback. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { HOUR, MINUTE } from '../support/simulation/fleet.js'
import { mixedFleet } from './mixed-fleet.js'
import { handovers } from './versions.js'

const DUE = Date.parse('2030-01-01T01:00Z')

for (const [writer, successor] of handovers('0.12.0'))
  test(`${successor.name} opens the counts of ${writer.name}, retries its crashed run, and keeps them`, async () => {
    const { fleet, upgrade } = await mixedFleet(writer)
    const options = { cron: '0 1 * * *', retries: 1, catchUpMs: 10 * MINUTE, onError() {} }
    const progress = { done: 40, skipped: 2, failed: 1, total: 100 }
    fleet.replica().schedule(options, async (lease, _run, self) => {
      await self.sleep(HOUR)
      lease.reportProgress(progress)
      await self.sleep(MINUTE)
      await self.kill()
    })
    await upgrade(successor)
    await fleet.until(DUE + HOUR + MINUTE / 2)
    assert.deepEqual(await fleet.outcomes(), ['running'])
    await fleet.until(DUE + HOUR + 5 * MINUTE)
    fleet.replica().schedule(options)
    await fleet.env.advance(3 * MINUTE)
    assert.deepEqual(await fleet.outcomes(), ['succeeded', 'unknown'])
    const { runs } = await fleet.history()
    assert.deepEqual([runs[0].progress, runs[1].progress], [undefined, progress])
  })

for (const [writer, successor] of handovers('0.12.0'))
  test(`${successor.name} moves counts of ${writer.name} without a total to the archive`, async () => {
    const { fleet, upgrade } = await mixedFleet(writer)
    const progress = { done: 3, skipped: 0, failed: 1 }
    const failing = fleet.replica().leases.once('job', { slot: 'bad' }, (lease) => {
      lease.reportProgress(progress)
      throw new Error('declined')
    })
    await assert.rejects(fleet.env.runUntil(failing), /declined/)
    await upgrade(successor)
    const { leases } = fleet.replica()
    for (let n = 0; n < 15; n++) {
      await fleet.env.runUntil(leases.once('job', { slot: `good ${n}` }, () => {}))
      await fleet.env.advance(MINUTE)
    }
    assert.equal((await fleet.history('job', { details: true })).lastFailure.slot, 'bad')
    const { runs, lastFailure } = await fleet.history('job', { details: true })
    assert.deepEqual([runs.some((run) => run.progress), lastFailure.progress, fleet.warnings], [false, progress, []])
  })
