/** The statement that passes an advisory lock to the session's next waiter. */
import assert from 'node:assert/strict'
import { type TestContext, test } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import type pg from 'pg'
import type { Claim, ClaimRef, Store } from '../../../src/store.js'
import { lockOf } from '../../../src/stores/postgres/keys.js'
import { type PostgresOptions, postgresStore } from '../../../src/stores/postgres.js'
import { deferred } from '../../../src/util/async.js'
import { postgresFixture } from '../../support/postgres/fixture.js'
import { setStandbyNames } from '../../support/postgres/synchronous.js'
import { postgresStandby } from '../../support/servers/postgres.js'
import { awaitGrant, enqueue, handoverScenarios } from '../../support/sql-session/handovers.js'
import { call, claimOf, hold } from '../../support/sql-session/scenarios.js'
import { until } from '../../support/waiting/until.js'

const fixture = await postgresFixture()
const { server } = fixture

handoverScenarios(
  (t, port = server.port) => fixture.store(t, {}, { port }),
  (t) => fixture.proxy(t),
)

/** Opens a store that notes the names of its prepared statements, and calls `onTurn` as it sends a turn. */
function observe(t: TestContext, options: PostgresOptions = {}, port = server.port) {
  const connect = () => {
    const client = server.client({ port })
    const send = client.query.bind(client)
    observed.sql = send
    const query = (config: pg.QueryConfig) => {
      if (config.name) observed.sent.push(config.name)
      if (config.name === 'holdfast turn') observed.onTurn()
      return send(config)
    }
    return Object.assign(client, { query })
  }
  const store: Store = postgresStore(connect, { trustRestart: true, ...options })
  const observed = { store, sent: [] as string[], onTurn() {}, sql: async (_text: string): Promise<unknown> => null }
  t.after(() => store.close())
  return observed
}

async function handOver(store: Store, held: ClaimRef, next: Claim): Promise<string[]> {
  const results = await Promise.allSettled([store.release(held, call), store.acquire(next, call)])
  return results.map((result) => (result.status === 'fulfilled' ? result.value.kind : 'failed'))
}

function awaitNoLocks({ key }: ClaimRef): Promise<unknown> {
  const { id, queueId } = lockOf(key)
  const count = `select count(*) from pg_locks where locktype = 'advisory'
    and (classid = ${queueId} or (classid::bigint << 32) | objid::bigint in (${id}, ${BigInt(id) | 1n}))`
  return until('no lease, ticket or marker remains', async () => (await fixture.number(count)) === 0)
}

for (const options of [{}, { fencing: 'none' }, { pooler: 'session' }] as const)
  test(`each handover is one statement, with ${JSON.stringify(options)}`, async (t) => {
    const { store, sent } = observe(t, options)
    const held = await hold(store, 'one')
    const first = await enqueue(store, 'one')
    const joining = Promise.all([enqueue(store, 'one'), enqueue(store, 'one', { label: 'third' })])
    assert.deepEqual(await handOver(store, held, first), ['released', 'granted'])
    const [second, third] = await joining
    sent.length = 0
    assert.deepEqual(await handOver(store, first, second), ['released', 'granted'])
    assert.deepEqual(await handOver(store, second, third), ['released', 'granted'])
    assert.deepEqual(sent, ['holdfast turn', 'holdfast turn'])
    const refusal = await fixture.store(t).acquire(claimOf('one'), call)
    assert.deepEqual(refusal, { kind: 'held', queued: false, holder: 'third' })
    await store.release(third, call)
    await awaitNoLocks(held)
  })

test('a lock whose release keeps failing beyond its TTL is freed once the server recovers', async (t) => {
  let refusals = 0
  const connect = () => {
    const client = server.client()
    const send = client.query.bind(client)
    const query = (config: pg.QueryConfig) => {
      if (refusals === 0 || !config.text?.includes('pg_advisory_unlock(')) return send(config)
      refusals--
      return send('select 1 / 0')
    }
    return Object.assign(client, { query })
  }
  const store = postgresStore(connect, { trustRestart: true })
  t.after(() => store.close())
  await hold(store, 'keeps the session')
  const held = { ...claimOf('stuck'), ttlMs: 2_000 }
  assert.equal((await store.acquire(held, call)).kind, 'granted')
  refusals = 3
  await assert.rejects(store.release(held, call), /division by zero/)
  await awaitNoLocks(held)
  assert.equal(refusals, 0)
  await hold(store, 'stuck')
})

for (const hasLease of [true, false])
  test(`a waiter that cannot leave the queue ${hasLease ? 'tries again' : 'ends its unused session'}`, async (t) => {
    const [holder, name] = [fixture.store(t), `leaves_${hasLease}`]
    const held = await hold(holder, name)
    await server.sql(`create role ${name} login in role pg_read_all_data, pg_write_all_data`)
    const proxy = await fixture.proxy(t)
    const store = fixture.store(t, { connectTimeoutMs: 20_000 }, { user: name, port: proxy.port })
    const leaving = await enqueue(store, name)
    const [other, staying] = hasLease ? [await hold(store, 'other'), await enqueue(store, name)] : []
    const privilege = 'execute on function pg_advisory_unlock_shared(int, int)'
    const restore = () => server.sql(`grant ${privilege} to public`)
    t.after(restore)
    await server.sql(`revoke ${privilege} from public`)
    proxy.delay(30)
    await store.release(leaving, call)
    if (other && staying) {
      for (let n = 0; n < 4; n++) assert.equal((await store.renew(other, call)).kind, 'renewed')
      await restore()
    }
    await holder.release(held, call)
    if (staying) await awaitGrant(store, staying).then(() => store.release(staying, call))
    await awaitNoLocks(held)
    await hold(holder, name)
    if (other) assert.equal((await store.renew(other, call)).kind, 'renewed')
  })

test("another session's earlier waiter goes first", async (t) => {
  const [store, other] = [fixture.store(t), fixture.store(t)]
  const held = await hold(store, 'fair')
  const earlier = await enqueue(other, 'fair')
  await server.sql('select pg_sleep(0.002)')
  const later = await enqueue(store, 'fair')
  assert.deepEqual(await handOver(store, held, later), ['released', 'held'])
  const fence = await awaitGrant(other, earlier)
  await other.release(earlier, call)
  assert.ok((await awaitGrant(store, later)) > fence)
})

test('a lock that the session has lost is not handed over', async (t) => {
  const observed = observe(t)
  const held = await hold(observed.store, 'lost')
  const next = await enqueue(observed.store, 'lost')
  await observed.sql(`select pg_advisory_unlock(${lockOf(held.key).id})`)
  assert.deepEqual(await handOver(observed.store, held, next), ['absent', 'held'])
})

test('a successor that gives up during the statement leaves the key free', async (t) => {
  const observed = observe(t)
  const { store } = observed
  const held = await hold(store, 'cancelled')
  const next = await enqueue(store, 'cancelled')
  observed.onTurn = () => void store.release(next, call)
  assert.deepEqual(await handOver(store, held, next), ['released', 'failed'])
  await awaitNoLocks(held)
})

test('a release that is cancelled and repeated does not affect its successor', async (t) => {
  const observed = observe(t)
  const { store } = observed
  const held = await hold(store, 'repeated')
  const next = await enqueue(store, 'repeated')
  const cancel = new AbortController()
  observed.onTurn = () => cancel.abort()
  const releasing = store.release(held, { signal: cancel.signal }).catch(() => store.release(held, call))
  const [fence] = await Promise.all([awaitGrant(store, next), releasing])
  assert.equal((await store.release(held, call)).kind, 'absent')
  assert.equal((await store.renew({ ...next, fence }, call)).kind, 'renewed')
  await fixture.store(t).revoke(held.key, { force: false }, call)
  assert.deepEqual(await store.renew({ ...next, fence }, call), { kind: 'lost', reason: 'revoked' })
})

test('after a lost reply, the successor gets the key on a new connection', async (t) => {
  const proxy = await fixture.proxy(t)
  const observed = observe(t, {}, proxy.port)
  const { store } = observed
  const held = await hold(store, 'reply')
  const next = await enqueue(store, 'reply')
  observed.onTurn = () => proxy.loseReplies()
  const handover = handOver(store, held, next)
  await until('the reply is lost', async () => proxy.counts.lostReplyBytes > 0)
  observed.onTurn = () => {}
  proxy.heal()
  proxy.cut()
  assert.equal((await handover)[0], 'failed')
  assert.ok((await awaitGrant(store, next)) > held.fence)
})

test('a locked fence row does not prevent the release', async (t) => {
  const [store, blocker] = [fixture.store(t), server.client()]
  const held = await hold(store, 'row')
  const next = await enqueue(store, 'row')
  await blocker.connect()
  t.after(() => blocker.end())
  await blocker.query('begin; select from holdfast.fences for update')
  assert.deepEqual(await handOver(store, held, next), ['released', 'not-ready'])
  await awaitNoLocks(held)
})

test('a commit that fails leaves no lock or queue entry behind', async (t) => {
  const store = fixture.store(t, { schema: 'failing' })
  const held = await hold(store, 'commit')
  const waiters = await Promise.all([enqueue(store, 'commit'), enqueue(store, 'commit'), enqueue(store, 'commit')])
  await server.sql(`create function fail() returns trigger language plpgsql as $$ begin raise 'no'; end $$;
    create constraint trigger fail after update on failing.fences initially deferred
    for each row execute function fail()`)
  const unrelated = await hold(store, 'unrelated')
  const joining = enqueue(store, 'commit')
  const [released, acquired] = await handOver(store, held, waiters[0])
  assert.equal(released, 'released')
  assert.notEqual(acquired, 'granted')
  for (const waiter of [...waiters, await joining]) await store.release(waiter, call)
  await awaitNoLocks(held)
  assert.equal((await store.renew(unrelated, call)).kind, 'renewed')
})

test('a waiter that joins during a handover does not overtake one whose request is still unsent', async (t) => {
  const observed = observe(t)
  const { store } = observed
  const blocker = server.client()
  await blocker.connect()
  t.after(() => blocker.end())
  const held = await hold(store, 'order')
  const next = await enqueue(store, 'order')
  await blocker.query('select pg_advisory_lock(52)')
  // The connection stays busy until the first waiter's request is no longer held back.
  const busy = observed.sql('select pg_advisory_xact_lock(52)')
  const inspecting = store.inspect(claimOf('other').key, call)
  await sleep(10)
  const handover = handOver(store, held, next)
  const first = enqueue(store, 'order')
  await sleep(110)
  const second = inspecting.then(() => enqueue(store, 'order'))
  // Separates the handover's tickets from later ones.
  observed.onTurn = () => queueMicrotask(() => void observed.sql('select pg_sleep(0.003)'))
  await blocker.query('select pg_advisory_unlock(52)')
  const waiters = await Promise.all([first, second])
  await Promise.all([busy, handover])
  const woken = deferred<number>()
  for (const [index, waiter] of waiters.entries()) await store.watch?.(waiter, () => woken.resolve(index), call)
  await store.release(next, call)
  assert.equal(await woken.promise, 0)
})

test("a release does not wait for the synchronous standby that its successor's token needs", async (t) => {
  const standby = await postgresStandby(server)
  t.after(() => standby.end())
  t.after(() => setStandbyNames(server, ''))
  await setStandbyNames(server, '*')
  const store = fixture.store(t)
  const held = await hold(store, 'standby')
  const next = await enqueue(store, 'standby')
  await setStandbyNames(server, 'absent')
  const releasing = store.release(held, { signal: AbortSignal.timeout(10_000) })
  store.acquire(next, call).catch(() => {})
  assert.equal((await releasing).kind, 'released')
})
