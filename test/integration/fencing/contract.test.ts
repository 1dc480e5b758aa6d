/** The promises of the Guarantees page, for every kind of guard. */
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { after, describe, test } from 'node:test'
import { isStaleFence } from '../../../src/fencing/index.js'
import { createLeases } from '../../../src/index.js'
import { memoryStore } from '../../../src/stores/memory.js'
import { testLeases } from '../../../src/verification/testing/index.js'
import { EMPTY, KINDS, migrate, openResource } from '../../support/fencing/fenced-resources.js'
import { CONTRACT, type Trial } from '../../support/fencing/guard-contract.js'
import { FencingFixture } from '../../support/fencing/paused-holders.js'

const fixture = await FencingFixture.open()
const { endpoints } = fixture
after(() => fixture.end())

let trials = 0
function createTrial(t): Trial {
  const name = `contract_${++trials}`
  return { endpoints, name, lease: { key: name, fence: 2n ** 50n }, after: (end) => t.after(end) }
}

async function withResource(t, kind) {
  const trial = createTrial(t)
  await migrate(kind, endpoints, trial.name)
  const resource = await openResource(kind, endpoints, trial.name)
  t.after(() => resource.end?.())
  await resource.write(trial.lease, 'first')
  return { ...trial, resource, next: { ...trial.lease, fence: trial.lease.fence + 1n } }
}

for (const kind of KINDS)
  describe(kind, () => {
    test("a former holder's write never lands after a later holder's advance()", async (t) => {
      const { resource, lease, next } = await withResource(t, kind)
      const racing = Promise.allSettled(['a', 'b', 'c'].map((value) => resource.write(lease, value)))
      await resource.advance(next)
      const seen = await resource.read()
      await racing
      await assert.rejects(resource.write(lease, 'stale'), isStaleFence)
      assert.equal(await resource.read(), seen)
    })

    test('a write that rejects has changed nothing, then or later', async (t) => {
      const trial = await withResource(t, kind)
      const { resource, next } = trial
      const steps = []
      const later = (step) => new Promise((resolve) => steps.push(() => step().finally(resolve)))
      await assert.rejects(CONTRACT[kind].fail({ ...trial, later }), /the work failed|null/i)
      assert.equal(await resource.read(), 'first')
      await resource.write(next, 'next')
      await Promise.allSettled(steps.map((step) => step()))
      assert.equal(await resource.read(), 'next')
    })

    if (!CONTRACT[kind].seesOnlyToken)
      test('an ended lease is refused if no token is stored, and otherwise compared', async (t) => {
        const { name } = createTrial(t)
        const resource = await openResource(kind, endpoints, name)
        const leases = createLeases(memoryStore(), { ttlMs: 60_000 })
        t.after(() => Promise.all([resource.end?.(), leases.close()]))
        const former = await leases.run(name, (lease) => lease)
        const refusal = { name: 'LeaseLostError', message: /has ended.*no stored token.*Acquire the lease again/ }
        await assert.rejects(async () => resource.advance(former), refusal)
        await assert.rejects(resource.write(former, 'stale'), refusal)
        assert.equal(await resource.read(), EMPTY)

        const last = await leases.run(name, async (lease) => {
          // This is how a lease appears after stopJob().
          await resource.write({ ...lease, held: false, remainingMs: lease.remainingMs }, 'stopping')
          return lease
        })
        await resource.write(last, 'late')
        await assert.rejects(resource.write(former, 'stale'), isStaleFence)
        assert.equal(await resource.read(), 'late')
      })

    if (!CONTRACT[kind].seesOnlyToken) {
      async function withLeases(t) {
        const { name } = createTrial(t)
        const resource = await openResource(kind, endpoints, name)
        const kit = testLeases()
        t.after(() => Promise.all([resource.end?.(), kit.close()]))
        return { ...kit, name, resource }
      }

      test('a lost lease is refused, and as stale once it has been overtaken', async (t) => {
        const { leases, other, lose, runUntil, name, resource } = await withLeases(t)
        const lease = await leases.acquire(name)
        await resource.write(lease, 'held')
        await lose(name)
        const isLoss = (error) => error === lease.signal.reason
        await assert.rejects(async () => resource.advance(lease), isLoss)
        await assert.rejects(resource.write(lease, 'lost'), isLoss)
        await lease.release()
        await resource.advance(await runUntil(other.acquire(name)))
        await assert.rejects(resource.write(lease, 'stale'), isStaleFence)
        assert.equal(await resource.read(), 'held')
      })

      test('a first write is accepted while close() waits with the key still held', async (t) => {
        const { leases, name, resource } = await withLeases(t)
        const lease = await leases.acquire(name)
        const { signal } = lease
        const closed = leases.close()
        if (!signal.aborted) await once(signal, 'abort')
        await resource.write(lease, 'finishing')
        await Promise.all([lease.release(), closed])
        await assert.rejects(resource.write(lease, 'released'), { name: 'LeaseLostError', reason: 'closed' })
        assert.equal(await resource.read(), 'finishing')
      })

      test('once the work has rejected, new calls are refused, and a running write goes on', async (t) => {
        const { leases, name, resource } = await withLeases(t)
        let kept = null
        let running = null
        const failing = leases.run(name, async (lease) => {
          await resource.write(lease, 'held')
          kept = lease
          running = resource.write(lease, 'running')
          throw new Error('declined')
        })
        await assert.rejects(failing, /declined/)
        await running
        const isFailure = (error) => error === kept.signal.reason && error.reason === 'work-failed'
        await assert.rejects(async () => resource.advance(kept), isFailure)
        await assert.rejects(resource.write(kept, 'late'), isFailure)
        assert.equal(await resource.read(), 'running')
      })

      const { writeAround } = CONTRACT[kind]
      if (writeAround)
        test('a write changes nothing if its lease is lost before the commit', async (t) => {
          const { leases, lose, name, resource } = await withLeases(t)
          const lease = await leases.acquire(name)
          await resource.write(lease, 'held')
          const writing = writeAround({ ...createTrial(t), name, lease }, () => lose(name))
          await assert.rejects(writing, (error) => error === lease.signal.reason)
          assert.equal(await resource.read(), 'held')
        })
    }

    for (const [title, plant] of Object.entries(CONTRACT[kind].existing))
      test(`keeps ${title}`, async (t) => {
        const { expected, read, calls } = await plant(createTrial(t))
        const before = await read()
        for (const call of calls) {
          await (expected === 'refused' ? assert.rejects(async () => call()) : call())
          assert.deepEqual(await read(), before)
        }
      })
  })
