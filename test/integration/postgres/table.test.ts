/** The table store under stalled statements, restarts and unsuitable connections. */

import assert from 'node:assert/strict'
import { Socket } from 'node:net'
import { after, describe, type TestContext, test } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import type pg from 'pg'
import { createLeases } from '../../../src/index.js'
import type { Claim, HeldRef, Store } from '../../../src/store.js'
import { rowId } from '../../../src/stores/postgres/table/encoding.js'
import { postgresTableStore } from '../../../src/stores/postgres.js'
import { quorumStore } from '../../../src/stores/quorum.js'
import { deferred } from '../../../src/util/async.js'
import { plainClaim } from '../../support/core/claims.js'
import { openPool, patientStore } from '../../support/postgres/table.js'
import { postgresServer, postgresStandby } from '../../support/servers/postgres.js'
import { assertBatchesExclude } from '../../support/sql-session/scenarios.js'
import { until } from '../../support/waiting/until.js'

const server = await postgresServer(['synchronous_commit=off', 'wal_writer_delay=10s'])
after(() => server.end())
const pool = openPool(server)
const store = postgresTableStore(pool)
const call = { signal: new AbortController().signal }
/** Far above the clock, so that only the counter can keep later tokens in order. */
const FLOOR = 2n ** 60n

let owners = 0
const claimOf = (name: string, overrides: Partial<Claim> = {}) =>
  plainClaim(`owner ${owners++}`, { key: { namespace: 'default', name }, ttlMs: 30_000, ...overrides })

async function grant(from: Store, claim: Claim): Promise<HeldRef> {
  const outcome = await from.acquire(claim, call)
  assert.equal(outcome.kind, 'granted')
  return { ...claim, fence: outcome.fence, fenceFloor: 0n }
}

async function connect(t: TestContext): Promise<pg.Client> {
  const client = server.client()
  await client.connect()
  t.after(() => client.end())
  return client
}

const count = async (from: string) => Number((await pool.query(`select count(*) from ${from}`)).rows[0].count)
const blocked = (n: number) => until(`${n} blocked`, async () => (await count('pg_locks where not granted')) === n)
const expire = (name: string) =>
  pool.query('update holdfast.leases set expires_at = now() where name = $1', [Buffer.from(name)])
const unsafe = (message: RegExp) => ({ name: 'StoreUnsafeError', message })

/** Makes the first grant of a new store, which prunes. */
async function prune(name: string): Promise<void> {
  await grant(postgresTableStore(pool), claimOf(`prunes ${name}`))
  await until('pruned', async () => (await count(`holdfast.leases where name like '${name}%'`)) === 0)
}

await grant(store, claimOf('creates the tables'))
await server.sql(`create function stall() returns trigger language plpgsql as $$ begin
    if current_setting('application_name') = tg_table_name then perform pg_advisory_xact_lock_shared(1); end if;
    return new;
  end $$;
  create trigger stall before insert on holdfast.leases for each row execute function stall();
  create trigger stall before insert on holdfast.lease_fences for each row execute function stall()`)

/** Returns a store whose grants stop inside the server, after their snapshot and before they write to `table`. */
async function stalledBefore(t: TestContext, table: string, isolation = 'read committed') {
  const gate = await connect(t)
  await gate.query('select pg_advisory_lock(1)')
  const options = `-c default_transaction_isolation=${isolation.replace(' ', '\\ ')}`
  const stalled = patientStore(openPool(server, { application_name: table, options }))
  return { stalled, resume: () => gate.query('select pg_advisory_unlock(1)') }
}

for (const isolation of ['read committed', 'repeatable read', 'serializable']) {
  test(`${isolation}: a stalled grant exceeds the token of a lease that was pruned meanwhile`, async (t) => {
    const name = `pruned ${isolation}`
    const { stalled, resume } = await stalledBefore(t, 'lease_fences', isolation)
    const late = grant(stalled, claimOf(name))
    await blocked(1)
    const { fence } = await grant(store, claimOf(name, { fenceFloor: FLOOR }))
    await expire(name)
    await prune(name)
    await resume()
    assert.ok((await late).fence > fence)
  })

  test(`${isolation}: a stalled grant yields to a holder that its snapshot lacks`, async (t) => {
    const { stalled, resume } = await stalledBefore(t, 'lease_fences', isolation)
    const late = stalled.acquire(claimOf(isolation), call)
    await blocked(1)
    const held = await grant(store, claimOf(isolation))
    await resume()
    assert.equal((await late).kind, 'held')
    assert.equal((await store.renew(held, call)).kind, 'renewed')
  })
}

test('no grant overtakes one that has allocated its token', async (t) => {
  const { stalled, resume } = await stalledBefore(t, 'leases')
  const first = grant(stalled, claimOf('allocated'))
  await blocked(1)
  const second = patientStore(pool).acquire(claimOf('allocated'), call)
  await blocked(2)
  await resume()
  await first
  assert.equal((await second).kind, 'held')
})

test('an acquire that completes after its release leaves the key free', async () => {
  const [sent, released] = [deferred(), deferred()]
  const reordering = postgresTableStore({
    async query(text, values) {
      if (text.includes('insert')) {
        sent.resolve()
        await released.promise
      }
      const result = await pool.query(text, values)
      if (text.startsWith('with deleted')) released.resolve()
      return result
    },
  })
  const claim = claimOf('late')
  const late = assert.rejects(reordering.acquire(claim, call), { effect: 'released' })
  await sent.promise
  await Promise.all([reordering.release(claim, call), late])
  assert.equal(await store.inspect(claim.key, call), null)
})

test('the repeat of a release does not make the first one report a loss', async () => {
  const [sent, resumed] = [deferred(), deferred()]
  let [grants, releases] = [0, 0]
  const racing = postgresTableStore({
    async query(text, values) {
      if (text.startsWith('with attempts') && ++grants === 2) {
        sent.resolve()
        await resumed.promise
      }
      if (text.startsWith('with deleted') && ++releases === 1) {
        resumed.resolve()
        await sleep(300)
      }
      return pool.query(text, values)
    },
  })
  const claim = claimOf('repeated')
  await grant(racing, claim)
  const retry = assert.rejects(racing.acquire(claim, call), { effect: 'released' })
  await sent.promise
  assert.equal((await racing.release(claim, call)).kind, 'released')
  await retry
})

test('an uncommitted grant blocks only the keys of its counter', async (t) => {
  const locker = await connect(t)
  const bucketOf = (name: string) => rowId({ namespace: 'default', name }).slice(0, 2)
  await locker.query(`begin; insert into holdfast.lease_fences values (x'${bucketOf('counted')}'::int, 1)
    on conflict (bucket) do update set fence = lease_fences.fence`)
  const names = Array.from({ length: 20 }, (_, i) => `beside ${i}`).filter(
    (name) => bucketOf(name) !== bucketOf('counted'),
  )
  await Promise.all([
    assert.rejects(store.acquire(claimOf('counted'), call), /locked the row of key "counted"/),
    ...names.map((name) => grant(store, claimOf(name))),
  ])
})

test('a renewal does not revive a lease that expired while it waited for the row', async (t) => {
  const locker = await connect(t)
  const held = await grant(store, claimOf('waits', { ttlMs: 500 }))
  await locker.query("begin; select from holdfast.leases where name = 'waits' for update")
  const renewal = patientStore(pool).renew({ ...held, ttlMs: 30_000 }, call)
  await until('expired', async () => (await store.inspect(held.key, call)) === null)
  await locker.query('rollback')
  assert.deepEqual(await renewal, { kind: 'lost', reason: 'missing' })
})

test('the TTL of a grant starts after its wait for the counter', async (t) => {
  const { stalled, resume } = await stalledBefore(t, 'lease_fences')
  const late = grant(stalled, claimOf('full'))
  await blocked(1)
  const [earliest] = await server.sql("select (now() + '30 s')::text")
  await resume()
  await late
  assert.equal(await count(`holdfast.leases where name = 'full' and expires_at > '${earliest}'`), 1)
})

test('a refused attempt writes and locks no row', async () => {
  await grant(store, claimOf('busy'))
  const versions = () =>
    server.sql(`select (xmin, xmax)::text from holdfast.leases where name = 'busy'
      union all select (xmin, xmax)::text from holdfast.lease_fences`)
  const before = await versions()
  assert.equal((await store.acquire(claimOf('busy'), call)).kind, 'held')
  assert.deepEqual(await versions(), before)
})

describe('keys that are leased again and again', () => {
  async function cycle(from: Store, name: string, times: number): Promise<void> {
    for (let fence = 0n; times-- > 0;) {
      const held = await grant(from, claimOf(name))
      assert.ok(held.fence > fence)
      fence = held.fence
      assert.equal((await from.release(held, call)).kind, 'released')
    }
  }

  test('add few index entries while another session keeps a snapshot', async (t) => {
    await server.sql('create extension if not exists pageinspect')
    const own = postgresTableStore(pool, { schema: 'backup' })
    await cycle(own, 'hot', 1)
    await (await connect(t)).query('begin isolation level repeatable read; select from backup.leases')
    await cycle(own, 'hot', 60)
    const entries = await count("bt_page_items('backup.leases_pkey', 1) left join unnest(tids) on true")
    assert.ok(entries <= 12, `${entries} index entries`)
  })

  test('are free after a release, and their rows are pruned after a minute without a grant', async () => {
    const own = postgresTableStore(pool, { schema: 'reuse' })
    await cycle(own, 'hot', 5)
    await cycle(own, 'cooled', 5)
    const batch = await Promise.all(['hot', 'order'].map((name) => grant(own, claimOf(name))))
    const releaseAll = async () => (await Promise.all(batch.map((held) => own.release(held, call)))).map((r) => r.kind)
    assert.deepEqual([await releaseAll(), await releaseAll()].flat(), ['released', 'released', 'absent', 'absent'])
    assert.equal(await own.inspect(claimOf('hot').key, call), null)
    assert.deepEqual(await own.renew(batch[0] as HeldRef, call), { kind: 'lost', reason: 'missing' })
    assert.equal(await count('reuse.leases'), 2)

    await pool.query("update reuse.leases set granted_at = granted_at - interval '61 s' where name = 'cooled'")
    await grant(postgresTableStore(pool, { schema: 'reuse' }), claimOf('prunes'))
    await until('pruned', async () => (await count("reuse.leases where name = 'cooled'")) === 0)
    assert.equal(await count("reuse.leases where name = 'hot'"), 1)
  })
})

test('simultaneous renewals share a statement and get their own outcomes', async (t) => {
  const all = await Promise.all(['a', 'b', 'c', 'd'].map((name) => grant(store, claimOf(name))))
  await store.revoke?.(claimOf('a').key, { force: false }, call)
  await Promise.all([expire('b'), expire('d')])
  await grant(store, claimOf('d'))
  const query = t.mock.fn((text: string, values: string[]) => pool.query(text, values))
  const counted = postgresTableStore({ query })
  const outcomes = await Promise.all(all.map((held) => counted.renew(held, call)))
  const reasons = outcomes.map((outcome) => (outcome.kind === 'lost' ? outcome.reason : outcome.kind))
  assert.deepEqual(reasons, ['revoked', 'missing', 'renewed', 'taken'])
  assert.equal(query.mock.callCount(), 2, 'the batch and its confirmation')
})

test('competing batches grant each key once', () => assertBatchesExclude([store, postgresTableStore(pool)]))

test('an exhausted pool that allows no extra connection causes a warning', async () => {
  const single = openPool(server, { max: 1 })
  single.connect = single.connect.bind(single)
  const starved = postgresTableStore(single)
  const codes: string[] = []
  starved.onWarning?.(({ code }) => codes.push(code))
  const held = await grant(starved, claimOf('starved'))
  const borrowed = await single.connect()
  const renewal = starved.renew({ ...held, ttlMs: 100 }, call)
  await until('warned', async () => codes.includes('HOLDFAST_POOL_EXHAUSTED'))
  borrowed.release()
  assert.equal((await renewal).kind, 'renewed')
})

test('a pause of the process is not blamed on a pool that is briefly full', async () => {
  const single = openPool(server, { max: 1 })
  single.connect = single.connect.bind(single)
  const paused = postgresTableStore(single)
  const codes: string[] = []
  paused.onWarning?.(({ code }) => codes.push(code))
  const held = await grant(paused, claimOf('paused'))
  const borrowed = await single.connect()
  const renewal = paused.renew({ ...held, ttlMs: 12_000 }, call)
  await sleep(10)
  Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 2_100)
  await sleep(20)
  assert.deepEqual(codes, ['HOLDFAST_NO_EXTRA_CONNECTION'])
  borrowed.release()
  assert.equal((await renewal).kind, 'renewed')
})

test('a connection that the server ends along with its login does not end the process', async () => {
  const block = () => Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 200)
  const stream = () => new Socket().once('connect', () => setImmediate(block))
  const ending = postgresTableStore(openPool(server, { stream, options: '-c idle_session_timeout=1' }))
  // On a busy machine, the statement can arrive in time.
  await ending.release(claimOf('ended'), call).catch((error) => assert.equal(error.name, 'StoreError'))
})

describe('refusals', () => {
  test('a connection inside a transaction, without aborting it', async (t) => {
    const client = await connect(t)
    await client.query('begin')
    const inside = postgresTableStore(client, { schema: 'absent' })
    await assert.rejects(inside.acquire(claimOf('k'), call), unsafe(/inside a transaction/))
    await client.query('select 1')
  })

  test('a transaction that begins after the server checks', async (t) => {
    const client = await connect(t)
    const shared = postgresTableStore(client)
    const held = await grant(store, claimOf('before begin'))
    await shared.inspect(held.key, call)
    await client.query('begin')
    const leases = createLeases(shared)
    await assert.rejects(leases.acquire('after begin', { waitMs: 0 }), unsafe(/inside a transaction/))
    await assert.rejects(shared.renew(held, call), /inside a transaction/)
    await leases.close()
    await client.query('commit')
    await grant(store, claimOf('after begin'))
  })

  const WRITES = {
    async handover(from: Store, held: HeldRef) {
      const released = from.release(held, { ...call, hasSuccessor: true }).catch(() => {})
      await from.acquire(claimOf(held.key.name, { queue: true }), call).finally(() => released)
    },
    'record write': (from: Store, held: HeldRef) => from.writeRecord(held, { value: 'v', retainMs: 60_000 }, call),
    revocation: (from: Store, held: HeldRef) => from.revoke(held.key, { force: false }, call),
  }
  for (const [name, write] of Object.entries(WRITES))
    test(`a ${name} that the application's transaction could roll back`, async (t) => {
      const client = await connect(t)
      const shared = postgresTableStore(client)
      const held = await grant(store, claimOf(`uncommitted ${name}`))
      await shared.inspect(held.key, call)
      await shared.readRecord(held, call)
      await client.query('begin')
      await assert.rejects(write(shared, held), /inside a transaction/)
    })

  test('a user without CREATE gets statements that work', async () => {
    await server.sql('create role "Plain user" login')
    for (const schema of ['My locks', 'public', 'holdfast']) {
      const limited = postgresTableStore(openPool(server, { user: 'Plain user' }), { schema })
      const message = await limited.acquire(claimOf('limited'), call).then(String, String)
      assert.match(message, /^StoreUnsafeError.*permission denied/)
      if (schema === 'My locks') assert.match(message, /"holdfast schema" prints/)
      await server.sql(message.split('to run: ')[1] ?? '')
      await grant(limited, claimOf('limited'))
    }
  })

  test('an unlogged table', async () => {
    await server.sql('create schema fast; create unlogged table fast.leases (like holdfast.leases)')
    const unlogged = postgresTableStore(pool, { schema: 'fast' })
    await assert.rejects(unlogged.acquire(claimOf('k'), call), unsafe(/alter table fast.leases set logged/))
  })

  test('invalid arguments', async () => {
    for (const bad of [undefined, {}, () => pool, 'secret'])
      assert.throws(() => postgresTableStore(bad as never), /^TypeError(?!.*secret).*needs a pg.Pool/)
    const url = 'postgres://app:secret@localhost/shop'
    assert.throws(() => postgresTableStore(url as never), /^TypeError(?!.*secret).* connect\(\)/)
    assert.throws(() => postgresTableStore(pool, { pooler: 'session' } as never), /unknown option "pooler"/)
    for (const result of [undefined, [], [['array mode']]])
      await assert.rejects(postgresTableStore({ query: async () => result }).probe(call), unsafe(/unexpected result/))
  })

  test('a standby, until it is promoted with the leases of its primary', async (t) => {
    const held = await grant(store, claimOf('replicated'))
    const standby = await postgresStandby(server)
    t.after(() => standby.end())
    const replica = postgresTableStore(openPool(standby))
    await assert.rejects(replica.acquire(claimOf('k'), call), unsafe(/standby/))
    await assert.rejects(replica.renew(held, call), unsafe(/standby/))
    assert.equal((await replica.probe(call)).findings[0]?.level, 'unsafe')
    await standby.promote()
    assert.equal((await replica.acquire(claimOf('replicated'), call)).kind, 'held')
    assert.equal((await replica.renew(held, call)).kind, 'renewed')
  })
})

test('a quorum keeps exclusion and token order when it loses its member with the highest counter', async () => {
  for (const name of ['second', 'third']) await server.sql(`create database ${name}`)
  const pools = ['postgres', 'second', 'third'].map((database) => openPool(server, { database }))
  const open = (unreachable: number) => {
    const down = { query: () => Promise.reject(new Error('unreachable')) }
    const members = pools.map((each, i) => postgresTableStore(i === unreachable ? down : each))
    return createLeases(quorumStore(members), { ttlMs: 30_000 })
  }
  await store.release(await grant(store, claimOf('vote', { fenceFloor: FLOOR })), call)
  await using first = open(2)
  await using second = open(0)
  const lease = await first.acquire('vote', { waitMs: 20_000 })
  await assert.rejects(second.acquire('vote', { waitMs: 0 }), { code: 'ERR_LEASE_HELD' })
  await lease.release()
  assert.ok(lease.fence > FLOOR)
  await second.run('vote', { waitMs: 20_000 }, ({ fence }) => assert.ok(fence > lease.fence))
})

test('a lease survives kill -9 without a grace period, even if synchronous_commit is off', async () => {
  await using leases = createLeases(postgresTableStore(pool), { ttlMs: 60_000, fenceFloor: 2n * FLOOR })
  const lease = await leases.acquire('survives')
  const held = await grant(store, claimOf('last commit'))
  await server.kill()
  await server.start()
  const other = postgresTableStore(openPool(server))
  assert.equal((await other.renew(held, call)).kind, 'renewed')
  assert.equal((await other.acquire(claimOf('survives'), call)).kind, 'held')
  lease.assertHeld()
  await lease.release()
  assert.ok((await grant(other, claimOf('survives'))).fence > lease.fence)
})

test('without fsync there is a grace period, which limits the TTL', async () => {
  await server.sql('alter system set fsync = off')
  await server.sql('select pg_reload_conf()')
  await until('reloaded', async () => String(await server.sql('show fsync')) === 'off')
  const fresh = openPool(server)
  const volatile = postgresTableStore(fresh, { maxTtlMs: 600_000 })
  assert.equal((await volatile.acquire(claimOf('volatile'), call)).kind, 'not-ready')
  await assert.rejects(
    postgresTableStore(fresh).acquire(claimOf('volatile', { ttlMs: 60_000 }), call),
    unsafe(/maxTtlMs to 60000/),
  )
  await grant(postgresTableStore(fresh, { trustRestart: true }), claimOf('volatile'))
})
