import assert from 'node:assert/strict'
import { test } from 'node:test'
import { createFleet, HOUR, MINUTE } from '../support/simulation/fleet.js'
import { gaugeOf } from '../support/simulation/job-gauge.js'
import { bothOrders } from './versions.js'

for (const [library, scheduler] of bothOrders('failureGauge'))
  test(`the failure gauge of a ${library.name} Leases follows a ${scheduler.name} scheduler`, async () => {
    const code = { ...(await library.load('.')), ...(await scheduler.load('./cron')) }
    const fleet = createFleet('2030-01-01T00:30Z', { code })
    const replica = fleet.replica()
    replica.schedule({ cron: '@hourly', onError() {} }, () => assert.ok(fleet.starts.length > 1))
    const values = [gaugeOf(replica)]
    for (const ms of [MINUTE, HOUR, HOUR]) values.push(await fleet.env.advance(ms).then(() => gaugeOf(replica)))
    assert.deepEqual(values, [undefined, 0, 1, 0])
  })
