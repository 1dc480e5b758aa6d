/** Keys are hashed to 63 bits. A collision must cause only contention. */
import assert from 'node:assert/strict'
import crypto from 'node:crypto'
import { syncBuiltinESMExports } from 'node:module'
import { describe, test } from 'node:test'
import { lockOf } from '../../../src/stores/postgres/keys.js'
import { postgresFixture } from '../../support/postgres/fixture.js'

const fixture = await postgresFixture()
const PARTS = ['', ' ', '\0', '/', '..', ':', "'", '"', '{}', 'a', 'A', 'é', 'é', '🔒', '%', '\n', '0', 'x'.repeat(50)]

describe('lock IDs on PostgreSQL', () => {
  test('10,000 unusual and random keys have distinct locks, and 1,000 can be held at once', async (t) => {
    const names = new Set<string>()
    for (const a of PARTS) for (const b of PARTS) for (const c of PARTS) names.add(`${a}${b}${c}`)
    while (names.size < 10_000) names.add(crypto.randomBytes(1 + (names.size % 40)).toString('latin1'))
    names.delete('')
    const locks = new Set<string>()
    for (const name of names) for (const namespace of ['a', 'ab']) locks.add(lockOf({ namespace, name }).id)
    assert.equal(locks.size, 2 * names.size)
    const leases = fixture.leases(t)
    const some = [...names].slice(0, 1_000)
    const held = await Promise.all(some.map((name) => leases.acquire(name, { heartbeat: false, waitMs: 0 })))
    assert.equal(
      await fixture.number(`select count(*) from pg_locks where locktype = 'advisory' and objid::bigint % 2 = 0`),
      some.length,
    )
    assert.deepEqual(new Set(await Promise.all(held.map((lease) => lease.release()))), new Set(['released']))
  })

  test('the numbers are part of the wire format', () => {
    assert.deepEqual(lockOf({ namespace: 'default', name: 'k' }), { id: '4118603086452719814', queueId: '1181915287' })
  })

  test('a forced collision causes contention, within a store and between stores', async (t) => {
    const { hash } = crypto
    // Every name has the same hash.
    crypto.hash = (algorithm) => hash(algorithm, '')
    syncBuiltinESMExports()
    t.after(() => {
      crypto.hash = hash
      syncBuiltinESMExports()
    })
    assert.equal(lockOf({ namespace: 'a', name: 'b' }).id, lockOf({ namespace: 'c', name: 'd' }).id, 'IDs collide')
    const [one, two] = [fixture.leases(t), fixture.leases(t)]
    const lease = await one.acquire('first')
    for (const leases of [one, two]) assert.equal(await leases.tryAcquire('second'), null)
    const waiting = one.acquire('second')
    await lease.release()
    await (await waiting).release()
  })
})
