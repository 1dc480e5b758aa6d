import assert from 'node:assert/strict'
import { test } from 'node:test'
import { slotKey, slotKeys } from '../../../src/patterns/shared-keys.js'
import { distantWorld, inDistantWorld, RTT, times } from '../../support/core/distant-world.js'

const FORCE = { force: true }
/** A holder that never learns of its loss, as if it had died. */
const DEAD = { ttlMs: 3_600_000, heartbeat: false }

inDistantWorld('a forced revocation frees a dead writer for readers and writers', async ({ connect, stored }) => {
  const admin = connect()
  const dead = await connect().readWrite('k').write.acquire(DEAD)
  assert.deepEqual(await admin.revoke('k', FORCE), { kind: 'freed' })
  assert.deepEqual([await stored(), admin.warnings], [[], []])
  const { read, write } = admin.readWrite('k')
  assert.ok((await read.tryRun(() => {})).ran && (await write.tryRun(() => {})).ran)
  assert.deepEqual(await admin.revoke('k', FORCE), { kind: 'absent' })
  await dead.release()
})

inDistantWorld('slots that have outlasted their key are freed too, but only by force', async ({ connect, stored }) => {
  const admin = connect()
  const left = await connect().acquireAll(slotKeys('k').slice(1), { ...DEAD, label: 'holdfast-writer' })
  await using reader = await connect().readWrite('k').read.acquire()
  assert.deepEqual([await admin.revoke('k'), (await stored()).length], [{ kind: 'absent' }, 64])
  assert.deepEqual([await admin.revoke('k', FORCE), await stored()], [{ kind: 'freed' }, [slotKey('k', 0)]])
  await reader.renew()
  await left.release()
})

inDistantWorld('a store that cannot free one grant keeps the slots, with a warning', async ({ connect, stored }) => {
  const admin = connect()
  admin.store.revokeGrant = undefined
  const dead = await connect().readWrite('k').write.acquire(DEAD)
  assert.deepEqual([await admin.revoke('k', FORCE), (await stored()).length], [{ kind: 'freed' }, 64])
  assert.match(admin.warnings.join(), /may have left slots of a writer, because .* has no revokeGrant/)
  await dead.release()
})

test('whenever the writer releases, the slots of its successors are left alone', async () => {
  for (const side of ['read', 'write'])
    for (let step = 0; step < 9; step++) {
      const world = distantWorld(step + 1)
      const scenario = async () => {
        const writer = await world.connect(0).readWrite('k').write.acquire(DEAD)
        const admin = world.connect()
        const revoking = admin.revoke('k', FORCE)
        // The key is freed after two round trips, and these requests then take long to arrive.
        await world.wait(2 * RTT - 1)
        admin.store.delayRequests(RTT, 'revoke')
        const locks = times(side === 'read' ? 3 : 1, () => world.connect(0).readWrite('k'))
        await world.wait(RTT + 2 + (step * RTT) / 4)
        await writer.release()
        const successors = await Promise.all(locks.map((lock) => lock[side].acquire()))
        await revoking
        for (const lease of successors) await lease.renew().then(() => lease.release())
      }
      await world.env.runUntil(scenario(), 600_000)
      await world.end()
    }
})
