/** Which kind of locks a SQL URL selects, and how the two kinds are kept from being mixed by accident. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { adapterFor, parseStoreUrl } from '../../../src/connect/store-url.js'
import { createLeases } from '../../../src/index.js'
import { quorumStore } from '../../../src/stores/quorum.js'
import { poolsWithoutKind } from '../../../src/stores/sql-table/client.js'
import { tcpProxy } from '../../../src/verification/faults/index.js'
import { dialectOf, newDatabase } from '../servers/sql-databases.js'
import { until } from '../waiting/until.js'

export const SESSIONS_IN_USE = {
  code: 'ERR_LEASE_UNSAFE',
  message: /may be in use.* match your other processes.*locks=session if.*locks=table if.*changing-stores/,
}
const TABLE_IN_USE = {
  code: 'ERR_LEASE_UNSAFE',
  message: /has a lease table.*If all your other.*first add locks=table.*then apply .*holdfast schema.*locks=session/,
}

const fenceOf = (leases, key = 'k') => leases.run(key, ({ fence }) => fence)

async function migrationOf(url, roles) {
  const description = parseStoreUrl(url)
  return (await adapterFor(description).migration(description)).statements(roles)
}

/** Resolves with the lease, or with `null` if the client is refused for its kind of locks. */
const acquireUnlessRefused = (leases) =>
  leases.tryAcquire('k').then(
    (lease) => lease ?? assert.fail('the key is held'),
    (error) =>
      [SESSIONS_IN_USE, TABLE_IN_USE].some(({ message }) => message.test(error.message)) ? null : Promise.reject(error),
  )

/** Resolves with the number of leases. */
const releaseAll = async (leases) => (await Promise.all(leases.filter(Boolean).map((each) => each.release()))).length

export function plainUrlChecks(server) {
  test('a plain URL, locks=table and a pool exclude each other', async (t) => {
    const db = await newDatabase(t, server)
    const clients = [
      await db.open(),
      await db.open('locks=table'),
      db.own(createLeases(db.tableStore(db.pool()), db.options)),
    ]
    for (const holder of clients)
      await holder.run('k', async () => {
        for (const other of clients.filter((each) => each !== holder)) assert.equal(await other.tryAcquire('k'), null)
      })
  })

  test("a plain URL's lease outlasts a middlebox that closes the server's side of its connection", async (t) => {
    const db = await newDatabase(t, server)
    const proxy = await tcpProxy({ port: server.port })
    const [holder, rival] = [await db.open('', { port: proxy.port }), await db.open()]
    t.after(() => proxy.close())
    await using lease = await holder.acquire('k')
    proxy.halfOpen()
    await assert.rejects(rival.acquire('k', { waitMs: 1_000 }), { code: 'ERR_LEASE_HELD' })
    assert.ok(lease.held)
    proxy.cut()
  })

  test('two databases on one server each run their job', async (t) => {
    const [staging, production] = [await newDatabase(t, server), await newDatabase(t, server)]
    const job = async (db, work) => (await db.open('', { namespace: 'shop' })).once('report', { slot: 'a' }, work)
    assert.equal((await job(staging, () => job(production, () => {}))).value.ran, true)
  })

  test('a plain URL creates nothing by reading, and eight clients can start together', async (t) => {
    const db = await newDatabase(t, server)
    const clients = await Promise.all(Array.from({ length: 8 }, () => db.open()))
    assert.deepEqual(
      [await clients[0].inspect('k'), await clients[0].history('k'), await db.tables()],
      [null, null, []],
    )
    const leases = await Promise.all(clients.map((each) => each.tryAcquire('k')))
    assert.equal(await releaseAll(leases), 1)
  })

  test('a plain URL is refused beside a token table, for grants and for reads, until that is dropped', async (t) => {
    const db = await newDatabase(t, server)
    const session = await db.open('locks=session')
    await fenceOf(session)
    await session.close()
    const plain = await db.open()
    const assertRefused = async () => {
      for (const call of [
        () => plain.tryAcquire('k'),
        () => plain.acquire('k', { waitMs: 20_000 }),
        () => plain.inspect('k'),
        () => plain.history('k'),
        () => plain.list()[Symbol.asyncIterator]().next(),
        () => plain.revoke('k'),
        () => plain.check(),
      ])
        await assert.rejects(call, SESSIONS_IN_USE, String(call))
    }
    const before = await db.tables()
    await assertRefused()
    assert.deepEqual(await db.tables(), before)
    await fenceOf(await db.open('locks=table'))
    await assertRefused()
    await db.sql(`drop table ${db.tokenTable}`)
    assert.ok(await fenceOf(plain))
  })

  test('a connected session client counts only until the lease table exists', async (t) => {
    const db = await newDatabase(t, server)
    await using _held = await (await db.open('fencing=none')).acquire('k')
    const user = await db.newRole()
    await db.sql(
      db.dialect === 'mysql' ? `grant all on ${db.name}.* to ${user}` : `grant all on database ${db.name} to ${user}`,
    )
    const plain = await db.open('', { user })
    await assert.rejects(plain.tryAcquire('k'), SESSIONS_IN_USE)
    await assert.rejects(plain.inspect('k'), /a client that uses them is connected/)
    assert.deepEqual(await db.tables(), [])
    await fenceOf(await db.open('locks=table', { user }), 'other')
    assert.ok(await fenceOf(plain, 'other'))
  })

  for (const heartbeat of ['event-loop', 'thread'])
    test(`a token table that appears later stops no running client (${heartbeat})`, async (t) => {
      const db = await newDatabase(t, server)
      const running = await db.open('', { heartbeat })
      const [lease, other] = [await running.acquire('k'), await running.acquire('detached')]
      const token = await other.detach()
      await db.sql(...(await migrationOf(db.url('locks=session'), [])))
      await running.check()
      await lease.renew()
      assert.equal(await lease.release(), 'released')
      assert.ok(await fenceOf(running))

      const started = await db.open('', { heartbeat })
      await assert.rejects(started.tryAcquire('k'), SESSIONS_IN_USE)
      const adopted = await started.adopt(token)
      await adopted.renew()
      assert.equal(await adopted.release(), 'released')
    })

  test('a role that may not create tables uses a plain URL after its migration', async (t) => {
    const db = await newDatabase(t, server)
    const user = await db.newRole()
    if (db.dialect === 'mysql') {
      await db.sql(...(await migrationOf(db.url('locks=table'), [user])))
      await assert.rejects((await db.open('', { user })).tryAcquire('k'), /cannot tell.*locks=session.*locks=table/)
      assert.ok(await fenceOf(await db.open('locks=table', { user })))
    } else await assert.rejects((await db.open('', { user })).tryAcquire('k'), /administrator.*create table.*\.leases/)
    for (const _ of [1, 2]) await db.sql(...(await migrationOf(db.url(), [user])))
    assert.equal((await (await db.open('', { user })).once('k', { slot: 'a' }, () => {})).ran, true)
    await assert.rejects((await db.open('locks=session', { user })).tryAcquire('k'), TABLE_IN_USE)
    await fenceOf(await db.open('locks=table'))
    await db.sql(...(await migrationOf(db.url('locks=session'), [])))
    await assert.rejects((await db.open('', { user })).tryAcquire('k'), /the database has their token table/)
  })
}

export function sessionStoreChecks(server) {
  for (const query of ['locks=session', 'fencing=none'])
    test(`${query} is refused beside a lease table, until the migration has made a token table`, async (t) => {
      const db = await newDatabase(t, server)
      await fenceOf(await db.open('locks=table'))
      const [session, before] = [await db.open(query), await db.tables()]
      for (const call of [() => session.check(), () => session.tryAcquire('k'), () => session.inspect('k')])
        await assert.rejects(call, TABLE_IN_USE, String(call))
      assert.deepEqual(await db.tables(), before)
      await db.sql(...(await migrationOf(db.url('locks=session'), [])))
      assert.equal(await session.run('k', () => 'ran'), 'ran')
    })

  for (const query of ['locks=session', 'fencing=none'])
    test(`a store with ${query} that has passed goes on after a reconnection, without a token table`, async (t) => {
      const db = await newDatabase(t, server)
      const proxy = await tcpProxy({ port: server.port })
      const session = await db.open(query, { port: proxy.port })
      t.after(() => proxy.close())
      const lease = await session.acquire('k')
      await fenceOf(await db.open('locks=table'), 'other')
      await db.sql(`drop table if exists ${db.tokenTable}`)
      const lost = new Promise((resolve) => lease.signal.addEventListener('abort', resolve))
      proxy.cut()
      await lost
      assert.equal(await session.run('next', ({ fence }) => fence > 0n), query === 'locks=session')
      await lease.release()
    })

  test('a session store that has only read is refused once a lease table has appeared', async (t) => {
    const db = await newDatabase(t, server)
    const session = await db.open('locks=session')
    await session.inspect('k')
    await fenceOf(await db.open('locks=table'))
    await assert.rejects(session.tryAcquire('k'), TABLE_IN_USE)
    assert.ok(await fenceOf(await db.open()))
  })

  test('a standby that has only found its key held is not refused later', async (t) => {
    const db = await newDatabase(t, server)
    const proxy = await tcpProxy({ port: server.port })
    const standby = await db.open('fencing=none', { port: proxy.port, waitForStore: true })
    t.after(() => proxy.close())
    await (await db.open('fencing=none')).run('k', async () => assert.equal(await standby.tryAcquire('k'), null))
    await fenceOf(await db.open('locks=table'), 'other')
    proxy.cut()
    assert.equal(await standby.run('k', { waitMs: 20_000 }, () => 'ran'), 'ran')
  })

  // The session client either takes its lock at that step, or only connects then and takes it at the end.
  for (const [query, early] of [
    ['locks=session', 'locks'],
    ['locks=session', 'connects'],
    ['fencing=none', 'locks'],
  ])
    test(`one of two first clients wins if ${query} ${early} before any statement of a plain URL`, async (t) => {
      const winners = []
      for (let step = 0; step < 40 && !winners.includes('plain'); step++)
        await t.test(`statement ${step}`, async (t) => {
          const db = await newDatabase(t, server)
          const [pool, session] = [db.pool(), await db.open(query)]
          let sent = 0
          let rival: Promise<unknown> | undefined
          const stepped = {
            async query(...args) {
              if (sent++ === step) {
                if (early === 'locks') rival = acquireUnlessRefused(session)
                await (rival ?? session.inspect('k').catch(() => {}))
              }
              return pool.query(...args)
            },
          }
          poolsWithoutKind.add(stepped)
          const first = db.own(createLeases(db.tableStore(stepped), db.options))
          const plain = await acquireUnlessRefused(first)
          const held = await (rival ?? acquireUnlessRefused(session))
          assert.ok((await releaseAll([plain, held])) <= 1)
          // Each may have seen the other. That lasts only until the session client has disconnected.
          if (!plain && !held)
            await until(
              'the plain URL works',
              async () => (await releaseAll([await acquireUnlessRefused(first)])) === 1,
            )
          winners.push(plain ? 'plain' : 'session')
        })
      assert.deepEqual([winners[0], winners.at(-1)], ['session', 'plain'])
    })

  test('two first clients that start together never both hold the key', async (t) => {
    for (let round = 0; round < 8; round++)
      await t.test(`round ${round}`, async (t) => {
        const db = await newDatabase(t, server)
        const proxy = await tcpProxy({ port: server.port, latencyMs: round })
        const clients = [await db.open(), await db.open('locks=session', { port: proxy.port })]
        t.after(() => proxy.close())
        const leases = await Promise.all(clients.map(acquireUnlessRefused))
        assert.ok((await releaseAll(leases)) <= 1)
      })
  })
}

export function switchChecks(server) {
  const KEYS = Array.from({ length: 40 }, (_, index) => `key ${index}`)
  const fencesOf = (leases) => Promise.all(KEYS.map((key) => fenceOf(leases, key)))
  const assertHigher = (later, earlier) =>
    assert.deepEqual(
      KEYS.filter((_, index) => later[index] <= earlier[index]),
      [],
    )

  test("a guard accepts a service's writes after it has started again with the table", async (t) => {
    const db = await newDatabase(t, server)
    const guard = db.guard(db.pool())
    for (const query of ['locks=session', 'locks=table']) {
      const service = await db.open(query)
      const write = (lease) => guard.write(lease, (client) => client.query('select 1').then(() => 'written'))
      assert.equal(await service.run('k', write), 'written')
      await service.close()
    }
  })

  for (const fenceFloor of [undefined, 4_000_000_000_000_000n])
    test(`one lease carries the tokens of all keys over to the table (floor: ${fenceFloor})`, async (t) => {
      const db = await newDatabase(t, server)
      await db.sql(...(await migrationOf(db.url('locks=session'), [])))
      // These rows stay in the table, with their low tokens.
      await fencesOf(await db.open('locks=table'))
      const session = await db.open('locks=session', { fenceFloor })
      await fencesOf(session)
      const before = await fencesOf(session)
      await session.close()
      await fenceOf(await db.open('locks=table'), 'switch')
      await db.sql(`drop table ${db.tokenTable}`)
      assertHigher(await fencesOf(await db.open()), before)
    })

  if (dialectOf(server) === 'postgres')
    test('a locked token table is named as the cause, and delays only the first grant', async (t) => {
      const db = await newDatabase(t, server)
      const before = await fenceOf(await db.open('locks=session'))
      const [table, locker] = [await db.open('locks=table'), await db.pool().connect()]
      await locker.query(`begin; lock ${db.tokenTable}`)
      await assert
        .rejects(table.tryAcquire('k'), /tokens of session locks.*has locked their table/)
        .finally(async () => {
          await locker.query('rollback')
          locker.release()
        })
      assert.ok((await fenceOf(table)) > before)
    })

  if (dialectOf(server) === 'postgres')
    test('the tokens are also carried over by a role that cannot read the token table', async (t) => {
      const db = await newDatabase(t, server)
      const before = await fencesOf(await db.open('locks=session'))
      const user = await db.newRole()
      await db.sql(...(await migrationOf(db.url(), [user])))
      await fenceOf(await db.open('locks=table', { user }), 'switch')
      await db.sql(`drop table ${db.tokenTable}`)
      assertHigher(await fencesOf(await db.open('', { user })), before)
    })

  test("a quorum's member goes on following its clock", async (t) => {
    const db = await newDatabase(t, server)
    const ahead = await fenceOf(await db.open('locks=session', { fenceFloor: 4_000_000_000_000_000n }))
    const quorum = db.own(createLeases(quorumStore([db.tableStore(db.pool())], { allowFewer: true }), db.options))
    assert.ok((await fenceOf(quorum)) < ahead)
  })
}
