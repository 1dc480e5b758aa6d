/** What the end of an `await using` block reports, for each kind of lease. */
import assert from 'node:assert/strict'
import { describe } from 'node:test'
import { sqliteGuard } from '../../../src/fencing/index.js'
import { type Fixture, onFixture } from '../../support/core/fixture.js'
import { openDatabase } from '../../support/sqlite/database.js'

const LOST = { name: 'LeaseLostError' }

const KINDS = {
  'a lease': (leases) => leases.acquire('k'),
  'a write lease': (leases) => leases.readWrite('k').write.acquire(),
  'a group': (leases) => leases.acquireAll(['a', 'k']),
  'several permits': (leases) => leases.semaphore('k', { limit: 2 }).acquireMany(2),
}

const lastOf = (held) => held.leases?.at(-1) ?? held

/** Each tells the holder of the loss by throwing it. */
const REPORTS = {
  'assertHeld()': (held) => held.assertHeld(),
  'renew()': (held) => lastOf(held).renew(),
  'a guard': (held) => sqliteGuard(openDatabase()).advance(held),
}

async function expire(here: Fixture): Promise<void> {
  here.store.fail('none')
  await here.advance(1_000)
  here.store.heal()
}

for (const [kind, acquire] of Object.entries(KINDS))
  describe(kind, () => {
    async function block(here: Fixture, work): Promise<void> {
      const held = await here.runUntil(acquire(here.leases))
      await using _held = { [Symbol.asyncDispose]: () => here.runUntil(held[Symbol.asyncDispose]()) }
      await work(held)
    }

    onFixture('a block that has kept its lease releases it', async (here) => {
      await block(here, () => {})
      assert.ok(await here.runUntil(acquire(here.others), 100))
    })

    onFixture('a block throws a loss', (here) =>
      assert.rejects(
        block(here, () => expire(here)),
        { ...LOST, reason: 'expired' },
      ),
    )

    onFixture('a block throws the loss of a revoked key', async (here) => {
      let key: string
      const revoke = (held) => {
        key = lastOf(held).key
        return here.runUntil(here.others.revoke(key, { force: true }))
      }
      await assert.rejects(block(here, revoke), (error) => error.name === LOST.name && key.startsWith(error.key))
    })

    onFixture('a loss that release() has returned is not thrown', (here) =>
      block(here, async (held) => {
        await expire(here)
        assert.equal(await here.runUntil(held.release()), 'lost')
      }),
    )

    for (const [name, report] of Object.entries(REPORTS))
      onFixture(`a loss that ${name} has thrown is not wrapped`, (here) =>
        assert.rejects(
          block(here, (held) => expire(here).then(() => report(held))),
          LOST,
        ),
      )

    onFixture('another error is combined with the loss', async (here) => {
      const fault = new Error('the work failed')
      await assert.rejects(
        block(here, () => expire(here).then(() => Promise.reject(fault))),
        ({ error, suppressed }) => error.name === LOST.name && suppressed === fault,
      )
    })
  })

onFixture("the early release of one key does not hide the loss of a group's other key", async (here) => {
  const group = await here.runUntil(here.leases.acquireAll(['a', 'b']))
  await here.runUntil(group.get('a').release())
  await expire(here)
  await assert.rejects(here.runUntil(group[Symbol.asyncDispose]()), { ...LOST, key: 'b' })
})
