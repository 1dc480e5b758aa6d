/** Whether the confirmation of a stop announces another run. */
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { test } from 'node:test'
import { fetchDashboard } from '../../../src/dashboard/index.js'
import { createLeases } from '../../../src/index.js'
import { schedule } from '../../../src/jobs/schedule/index.js'
import { memoryStore } from '../../../src/stores/memory.js'
import { until } from '../../support/waiting/until.js'

const CAUTION = /Another run will start.*<a href="[^"]*confirm=pause[^"]*">pause the job/s

test('Stop run warns of the planned time that is waiting, unless a pause holds it back', async () => {
  await using leases = createLeases(memoryStore(), { ttlMs: 30_000, onWarning() {} })
  const handler = fetchDashboard(leases, { canRead: () => true, authorize: () => 'ada' })
  const confirmation = async (key: string) => {
    await handler(new Request(`http://localhost/?job=${key}&done=trigger`))
    const page = await (await handler(new Request(`http://localhost/?job=${key}&confirm=stop`))).text()
    assert.match(page, /Stop run: /)
    return page
  }
  const starts = { often: 0, rare: 0 }
  const hang = (key: string, cron: string) =>
    schedule(leases, key, { cron, timeZone: 'UTC', onError() {} }, ({ signal }) => {
      starts[key]++
      return once(signal, 'abort')
    })
  hang('often', '* * * * * *')
  hang('rare', '0 0 29 2 *')
  await until('it is registered', async () => !!(await leases.history('rare')))
  await leases.triggerJob('rare')
  await until('both run', async () => starts.often + starts.rare === 2)
  await until('it warns', async () => CAUTION.test(await confirmation('often')))
  assert.doesNotMatch(await confirmation('rare'), CAUTION)
  await leases.stopJob('often')
  await until('the warning has come true', async () => starts.often === 2)
  await until('it warns again', async () => CAUTION.test(await confirmation('often')))
  await leases.pauseJob('often')
  assert.doesNotMatch(await confirmation('often'), CAUTION)
  for (const key of ['often', 'rare']) await leases.stopJob(key, { waitMs: 30_000 })
})
