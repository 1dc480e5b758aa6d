/** What the callers of each pattern see if an outage delays a release, or follows `check()`. */
import assert from 'node:assert/strict'
import { describe } from 'node:test'
import type { Leases } from '../../../src/index.js'
import { sleep } from '../../../src/runtime/environment.js'
import { onFixture, settling } from '../../support/core/fixture.js'

const RUNS: Record<string, (leases: Leases, options: object, work: () => unknown) => Promise<unknown>> = {
  run: (leases, options, work) => leases.run('k', options, work),
  runAll: (leases, options, work) => leases.runAll(['a', 'b'], options, work),
  permit: (leases, options, work) => leases.semaphore('k', { limit: 3 }).run(options, work),
  permits: (leases, options, work) => leases.semaphore('k', { limit: 3 }).runMany(2, options, work),
  reader: (leases, options, work) => leases.readWrite('k').read.run(options, work),
  writer: (leases, options, work) => leases.readWrite('k').write.run(options, work),
}

describe('work that ends shortly before its lease would expire', () => {
  for (const [name, run] of Object.entries(RUNS))
    onFixture(`${name} succeeds however long an outage delays the release`, async (here) => {
      const { env, store, leases, events } = here
      for (const outageMs of [950, 1_050, 2_000]) {
        const work = () => {
          store.fail('none')
          env.clock.timer(outageMs, () => store.heal())
          return sleep(env.clock, 900)
        }
        await here.runUntil(run(leases, {}, work))
        await here.advance(3_000)
      }
      assert.ok(!events.some(({ type }) => type === 'lost'))
    })
})

describe('an outage between check() and the first call', () => {
  for (const [name, run] of Object.entries(RUNS))
    onFixture(`${name} waits only if waitMs is finite`, async ({ store, leases, runUntil, advance }) => {
      await runUntil(leases.check())
      store.fail('none')
      const start = (options: object) => settling(run(leases, options, () => {}))
      const unlimited = start({})
      await advance(1)
      assert.equal(unlimited.error?.code, 'ERR_LEASE_UNAVAILABLE')

      const [brief, behind] = [start({ waitMs: 300 }), start({})]
      await advance(2_000)
      assert.deepEqual([brief.error?.code, behind.error?.code], ['ERR_LEASE_UNAVAILABLE', 'ERR_LEASE_UNAVAILABLE'])

      const finite = start({ waitMs: 5_000 })
      await advance(500)
      store.heal()
      await advance(2_000)
      assert.equal(finite.state, 'resolved')
    })

  onFixture('a failed check() makes no call wait', async ({ store, leases, runUntil, advance }) => {
    store.fail('none')
    await assert.rejects(runUntil(leases.check()))
    const call = settling(leases.run('k', { waitMs: 5_000 }, () => {}))
    await advance(1)
    assert.equal(call.state, 'rejected')
  })
})
