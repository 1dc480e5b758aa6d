/** Concurrent requests are batched into few statements, with the same results as individual requests. */
import assert from 'node:assert/strict'
import { describe, test } from 'node:test'
import { callbackify, promisify } from 'node:util'
import { createConnection } from 'mysql2'
import { createLeases, type Lease, type Leases } from '../../../src/index.js'
import { lockOf } from '../../../src/stores/mysql/keys.js'
import { mysqlStore } from '../../../src/stores/mysql.js'
import { RequestGate } from '../../support/checks/every-step.js'
import { plainClaim } from '../../support/core/claims.js'
import { mysqlFixture } from '../../support/mysql/fixture.js'
import { TRUST_RESTART } from '../../support/mysql/harness.js'
import { call, claimOf, hold } from '../../support/sql-session/scenarios.js'
import { until } from '../../support/waiting/until.js'

const fixture = await mysqlFixture()
/** More keys than the fence table has rows. */
const KEYS = Array.from({ length: 200 }, (_, number) => `key ${number}`)
/** Allows for a slow machine. */
const LONG_TTL = { ttlMs: 30_000 }
const MINUTE_IN_US = 60_000_000n

const statements = async () => {
  const text = "SELECT variable_value FROM information_schema.global_status WHERE variable_name = 'QUESTIONS'"
  return Number((await fixture.server.sql(text))[0])
}

/** Acquires all keys concurrently, so that most requests are batched. */
const acquireAll = (leases: Leases): Promise<Lease[]> =>
  Promise.all(KEYS.map((key) => leases.acquire(key, { heartbeat: false })))
const releaseAll = (all: readonly Lease[]) => Promise.all(all.map((lease) => lease.release()))

describe('batching on MySQL', () => {
  test('200 exclusive leases are acquired, renewed and released in few statements', async (t) => {
    const leases = fixture.leases(t, LONG_TTL)
    await (await leases.acquire('first')).release()
    const before = await statements()
    const all = await acquireAll(leases)
    await Promise.all(all.map((lease) => lease.renew()))
    const others = fixture.leases(t, LONG_TTL)
    const taken = await Promise.all(KEYS.map((key) => others.tryAcquire(key)))
    assert.ok(taken.every((lease) => lease === null))
    assert.deepEqual(new Set(await releaseAll(all)), new Set(['released']))
    const count = (await statements()) - before
    t.diagnostic(`${count} statements`)
    assert.ok(count < 100)
    assert.deepEqual(await fixture.locked(KEYS), [])
  })

  test('the connections that wait for eight keys are checked together', async (t) => {
    const keys = KEYS.slice(0, 8)
    const holder = fixture.leases(t, LONG_TTL)
    const held = await Promise.all(keys.map((key) => holder.acquire(key)))
    const store = fixture.store(t)
    const claims = keys.map((name) =>
      plainClaim(name, { ...LONG_TTL, key: { namespace: 'default', name }, queue: true }),
    )
    const ask = () => Promise.all(claims.map((claim) => store.acquire(claim, call)))
    const blocked = "SELECT id FROM information_schema.processlist WHERE state = 'User lock' ORDER BY id"
    await ask()
    await until('all wait', async () => (await fixture.server.sql(blocked)).length === keys.length)
    const [waiting, before] = [await fixture.server.sql(blocked), await statements()]
    for (let round = 0; round < 10; round++) await ask()
    const count = (await statements()) - before
    assert.ok(count < 40, `${count} statements`)
    assert.deepEqual(await fixture.server.sql(blocked), waiting)
    await Promise.all(claims.map((claim) => store.release(claim, call)))
    await releaseAll(held)
    await until('the keys are free', async () => (await fixture.locked(keys)).length === 0)
  })

  test('a token far ahead of the clock affects only the keys that share its row', async (t) => {
    const ahead = BigInt(Date.now()) * 1_000n + 100n * MINUTE_IN_US
    const store = fixture.store(t)
    const [leases, withFloor, others] = [
      createLeases(store, LONG_TTL),
      createLeases(store, { ...LONG_TTL, fenceFloor: ahead }),
      fixture.leases(t, LONG_TTL),
    ]
    const last = new Map<string, bigint>()
    for (let round = 0; round < 6; round++) {
      const far = round === 2 ? withFloor.acquire('far') : undefined
      const all = await acquireAll(round % 2 === 0 ? leases : others)
      for (const { key, fence } of all) {
        assert.ok(fence > (last.get(key) ?? 0n), `${key}: ${fence} after ${last.get(key)}`)
        last.set(key, fence)
      }
      await releaseAll(all)
      if (far) assert.equal((await far).fence, ahead)
      await (await far)?.release()
    }
    const isAhead = [...last.values()].filter((fence) => fence > ahead - MINUTE_IN_US)
    assert.ok(isAhead.length > 0 && isAhead.length < 20, `${isAhead.length} keys share its row`)
  })

  test('batching stays effective when other clients write concurrently', async (t) => {
    const clients = Array.from({ length: 4 }, () => fixture.leases(t, LONG_TTL))
    await Promise.all(clients.map(async (leases) => (await leases.acquire('first')).release()))
    const before = await statements()
    const rounds = 4
    await Promise.all(
      clients.map(async (leases, client) => {
        for (let round = 0; round < rounds; round++) {
          const all = KEYS.map((key) => leases.acquire(`${client} ${key}`, { heartbeat: false }))
          await releaseAll(await Promise.all(all))
        }
      }),
    )
    const each = ((await statements()) - before) / clients.length / rounds
    t.diagnostic(`${each.toFixed(0)} statements for ${KEYS.length} leases`)
    assert.ok(each < KEYS.length / 4)
  })

  test('batching stays effective, and tokens rise, while a floor is ahead of the clock', async (t) => {
    const fenceFloor = 2n ** 53n + 1n
    // The last client has no floor, but meets the rows that the others have raised.
    const clients = [{ fenceFloor }, { fenceFloor }, {}].map((options) =>
      fixture.leases(t, { ...LONG_TTL, ...options }),
    )
    await Promise.all(clients.map(async (leases, index) => (await leases.acquire(`first ${index}`)).release()))
    const last = new Map<string, bigint>()
    const before = await statements()
    const rounds = 4
    for (let round = 0; round < rounds; round++) {
      const take = async (leases: Leases, client: number) => {
        const set = (client + round) % clients.length
        const all = await Promise.all(KEYS.map((key) => leases.acquire(`${set} ${key}`, { heartbeat: false })))
        for (const { key, fence } of all) {
          const minimum = last.has(key) ? (last.get(key) as bigint) + 1n : client < 2 ? fenceFloor : 1n
          assert.ok(fence >= minimum, `${key}: ${fence} is below ${minimum}`)
          last.set(key, fence)
        }
        await releaseAll(all)
      }
      await Promise.all(clients.map(take))
    }
    const each = ((await statements()) - before) / clients.length / rounds
    assert.ok(each < KEYS.length / 4, `${each.toFixed(0)} statements for ${KEYS.length} leases`)
    // The tokens have reached the table, so other tests would inherit them.
    await fixture.server.sql('UPDATE holdfast_lease_fences SET fence = 0')
  })

  test('renewals with different floors raise a shared row to the highest', async (t) => {
    t.after(() => fixture.server.sql('UPDATE holdfast_lease_fences SET fence = 0'))
    const [store, other] = [fixture.store(t), fixture.store(t)]
    const floorOf = (index: number) => 2n ** 52n + BigInt(index) * MINUTE_IN_US
    const all = await Promise.all(KEYS.map((key) => hold(store, key)))
    await Promise.all(all.map((held, index) => store.renew({ ...held, fenceFloor: floorOf(index) }, call)))
    await Promise.all(all.map((held) => store.release(held, call)))
    const next = await Promise.all(KEYS.map((key) => hold(other, key)))
    await Promise.all(next.map((held) => other.release(held, call)))
    for (const [index, { key, fence }] of next.entries()) assert.ok(fence > floorOf(index), key.name)
  })

  test('a batch lowers no row that another client raises before any of its statements', async (t) => {
    const setRows = (fence: bigint) => fixture.server.sql(`UPDATE holdfast_lease_fences SET fence = ${fence}`)
    const gate = new RequestGate()
    const proxy = await gate.proxy(fixture.server.port)
    const store = fixture.store(t, {}, { port: proxy.port })
    t.after(() => Promise.all([proxy.close(), setRows(0n)]))
    await hold(store, 'connected')
    // Rows that are ahead of the clock are read and written in separate statements.
    await gate.atEveryStep(async (step) => {
      await setRows(2n ** 52n)
      return {
        operation: () => Promise.all(KEYS.slice(0, 8).map((key) => hold(store, `${step} ${key}`))),
        interrupt: () => setRows(2n ** 53n),
        async check({ status }, wasRaised) {
          const [lowest] = await fixture.server.sql('SELECT CONCAT(MIN(fence)) FROM holdfast_lease_fences')
          assert.deepEqual([status, BigInt(lowest)], ['fulfilled', wasRaised ? 2n ** 53n : 2n ** 52n])
        },
      }
    })
  })

  for (const [route, count, fenceFloor, statement] of [
    ['one token', 1, 0n, /^UPDATE/],
    ['a batch of tokens from the clock', 8, 0n, /^UPDATE .* bucket IN/],
    ['a batch of tokens that are ahead of the clock', 8, 2n ** 53n, /^UPDATE .* CASE bucket/],
  ] as const)
    test(`a session that loses its locks just before it writes ${route} grants none of them`, async (t) => {
      t.after(() => fixture.server.sql('UPDATE holdfast_lease_fences SET fence = 0'))
      const rival = fixture.store(t)
      const claims = KEYS.slice(0, count).map((key) => ({ ...claimOf(`${route}: ${key}`), fenceFloor }))
      let lost: typeof claims | undefined = []
      const connection = createConnection(fixture.server.config)
      const send = promisify(connection.query.bind(connection))
      async function query(request: { sql: string }) {
        if (!lost && statement.test(request.sql)) {
          // The first request can be sent before the others. A batch's statement names its locks in a comment.
          lost = claims.filter(({ key }) => count === 1 || request.sql.includes(lockOf(key).id))
          for (const { key } of lost) {
            await send(`DO RELEASE_LOCK('${lockOf(key).id}')`)
            await hold(rival, key.name)
          }
        }
        return send(request)
      }
      const store = mysqlStore(() => Object.assign(connection, { query: callbackify(query) }), TRUST_RESTART)
      t.after(() => store.close())
      await hold(store, route)
      lost = undefined
      const outcomes = await Promise.all(claims.map((claim) => store.acquire(claim, call)))
      assert.ok(lost?.length > 0, 'the statement was not sent')
      for (const claim of lost) assert.equal(outcomes[claims.indexOf(claim)].kind, 'held')
    })

  test('a failed token update grants no lease and leaves no lock behind', async (t) => {
    const leases = fixture.leases(t, LONG_TTL)
    await (await leases.acquire('first')).release()
    const trigger = 'BEFORE UPDATE ON holdfast_lease_fences FOR EACH ROW SIGNAL SQLSTATE'
    await fixture.server.sql(`CREATE TRIGGER full ${trigger} '45000' SET MESSAGE_TEXT = 'the disk is full'`)
    const results = await Promise.allSettled(KEYS.map((key) => leases.acquire(key, { waitMs: 0 })))
    for (const each of results) assert.match(`${each.status === 'rejected' && each.reason}`, /the disk is full/)
    assert.deepEqual(await fixture.locked(KEYS), [])
    await fixture.server.sql('DROP TRIGGER full')
    await releaseAll(await acquireAll(leases))
  })
})
