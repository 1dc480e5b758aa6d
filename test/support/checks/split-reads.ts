/** A table store behind a proxy that sends reads to a replica, which has stopped applying changes. */
import assert from 'node:assert/strict'
import type { TestContext } from 'node:test'
import { createLeases, type Store } from '../../../src/index.js'
import { schedule } from '../../../src/jobs/schedule/index.js'
import { until } from '../waiting/until.js'

export interface SplitSetup {
  readonly direct: Store
  /** Clients behind the proxy, by name. */
  readonly split: Record<string, Store>
  /** Lets the replica catch up, and then stops it for good. */
  freeze(): Promise<unknown>
}

const OPTIONS = { ttlMs: 300_000, callTimeoutMs: 20_000, onWarning() {} }
const work = () => {}

async function keysOf(items: AsyncIterable<{ readonly key: string }>): Promise<string[]> {
  const keys: string[] = []
  for await (const { key } of items) keys.push(key)
  return keys
}

export async function assertIgnoresReplica(t: TestContext, setup: SplitSetup): Promise<void> {
  await using direct = createLeases(setup.direct, OPTIONS)
  for (const key of ['done', 'paused', 'resumed']) await direct.once(key, { slot: 'first' }, work)
  await direct.pauseJob('resumed')
  const released = await direct.acquire('released')
  await setup.freeze()
  await released.release()
  await direct.resumeJob('resumed')
  await direct.pauseJob('paused')
  for (const key of ['done', 'new']) await direct.once(key, { slot: 'second' }, work)
  await using held = await direct.acquire('held')

  for (const [name, store] of Object.entries(setup.split)) {
    await using leases = createLeases(store, OPTIONS)
    const once = (key: string, slot = name) => leases.once(key, { slot }, work)
    await t.test(`${name}: a slot runs once`, async () => {
      for (const key of ['done', 'new'])
        assert.deepEqual(await once(key, 'second'), { ran: false, reason: 'done', outcome: 'succeeded' })
      assert.deepEqual([(await once('done')).ran, (await once('done')).ran], [true, false])
    })
    await t.test(`${name}: a start sees a pause and its end`, async () => {
      assert.deepEqual(await once('paused'), { ran: false, reason: 'paused' })
      assert.ok((await once('resumed')).ran)
    })
    await t.test(`${name}: a released key is granted and renewed, and a held one is refused`, async () => {
      await using lease = await leases.acquire('released', { waitMs: 0 })
      assert.ok(lease.fence > released.fence)
      await lease.renew()
      assert.equal(await leases.tryAcquire('held'), null)
    })
    await t.test(`${name}: inspections, histories and lists are current`, async () => {
      assert.equal((await leases.inspect('held'))?.fence, held.fence)
      assert.equal((await leases.history('new'))?.runs.length, 1)
      assert.deepEqual(await keysOf(leases.list('held')), ['held'])
      assert.deepEqual(await keysOf(leases.jobs('new')), ['new'])
    })
    await t.test(`${name}: a schedule starts a triggered run`, async () => {
      let runs = 0
      const job = schedule(leases, name, { cron: '0 0 29 2 *' }, () => void runs++)
      try {
        await until('the job is registered', async () => (await leases.history(name)) !== null, 10_000)
        assert.equal((await leases.triggerJob(name, { waitMs: 20_000 })).outcome, 'succeeded')
        assert.equal(runs, 1)
      } finally {
        await job.stop()
      }
    })
  }
}
