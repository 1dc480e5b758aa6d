/** `holdfast_job_failed` of `cron --metrics-listen`, in virtual time at a round trip of 60 ms. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { FailureGauge } from '../../../src/cli/metrics/failure-gauge.js'
import { createFleet, HOUR, MINUTE, SECOND } from '../../support/simulation/fleet.js'

for (const idlePollMs of [undefined, HOUR, Infinity])
  for (const isBusy of [false, true])
    test(`idlePollMs ${idlePollMs}, ${isBusy ? 'a busy' : 'an idle'} replica follows another's runs`, async (t) => {
      const fleet = createFleet('2030-01-01T00:08:05Z')
      let runs = 0
      const options = { cron: '10,20 0 * * *', idlePollMs, onError() {} }
      fleet.replica({ hasSteadyWall: false }).schedule(options, () => assert.ok(++runs > 1))
      const other = fleet.replica({ hasSteadyWall: false, skewMs: -2 * SECOND, maxRunningJobs: 1 })
      // A replica that is at its limit of running jobs does not try the key.
      if (isBusy) other.schedule({ cron: '9 0 * * *', idlePollMs }, () => other.sleep(HOUR), 'long')
      other.schedule(options)
      const gauge = new FailureGauge(other.leases, () => ['job'], idlePollMs)
      const scrapeFor = async (ms: number) => {
        for (let left = ms; ; left -= 15 * SECOND) {
          const { values } = await fleet.env.runUntil(gauge.collect())
          if (left === 0) return [...values.values()]
          await fleet.env.advance(15 * SECOND)
        }
      }
      const seen = [await scrapeFor(MINUTE), await scrapeFor(3 * MINUTE), await scrapeFor(10 * MINUTE)]
      assert.deepEqual(seen, [[0], [1], [0]])
      const { mock } = t.mock.method(other.leases, 'history')
      await scrapeFor(10 * MINUTE)
      assert.equal(mock.callCount(), idlePollMs ? 0 : 10)
    })
