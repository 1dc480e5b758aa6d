/** Histories with the marks of a data loss and of a shutdown, after an upgrade and after a rollback. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { HOUR, MINUTE } from '../support/simulation/fleet.js'
import { mixedFleet } from './mixed-fleet.js'
import { handovers } from './versions.js'

const at = (time: string) => Date.parse(`2030-01-01T${time}Z`)

for (const [writer, successor] of handovers('0.12.0'))
  test(`${successor.name} opens the marks of ${writer.name}, repeats no time, and keeps them`, async () => {
    const { fleet, upgrade } = await mixedFleet(writer)
    const alerts = []
    const onAlert = ({ outcome }) => alerts.push(outcome)
    const options = { cron: '0 * * * *', retries: 1, catchUpMs: 10 * MINUTE, onError() {}, onAlert }
    const failOver = async (since: string) => {
      await fleet.restore(at(since))
      fleet.dataLoss = { cause: 'promotion', at: fleet.now() }
    }
    fleet.keepsWrites = true
    const first = fleet.replica({ hasSteadyWall: false })
    first.schedule(options)
    await fleet.until(at('01:20'))
    await failOver('00:50')
    await fleet.until(at('02:20'))
    first.kill()
    await failOver('01:50')
    const second = fleet.replica()
    second.schedule(options, (_lease, _run, self) => self.sleep(HOUR))
    await fleet.until(at('03:01'))
    await fleet.env.runUntil(second.leases.close())

    await upgrade(successor)
    fleet.replica().schedule(options)
    await fleet.until(at('03:30'))
    const { runs, detailsError } = await fleet.history('job', { details: true })
    const outcomes = runs.map(({ outcome }) => outcome)
    assert.deepEqual([outcomes, detailsError], [['succeeded', 'lost', 'missed', 'unknown'], undefined])
    assert.deepEqual([alerts, fleet.starts.length], [['unknown', 'missed'], 4])
    const marks = (await fleet.history()).runs.map(({ interrupted, dataLossAt }) => interrupted ?? !!dataLossAt)
    assert.deepEqual(marks, [false, true, true, true])
  })
