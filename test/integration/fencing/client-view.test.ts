/** The client that the PostgreSQL and MySQL guards give to a callback, during and after its write. */
import assert from 'node:assert/strict'
import { AsyncResource } from 'node:async_hooks'
import { EventEmitter, once } from 'node:events'
import { createRequire } from 'node:module'
import { Readable } from 'node:stream'
import { pipeline } from 'node:stream/promises'
import { after, describe, test } from 'node:test'
import { promisify } from 'node:util'
import { tcpProxy } from '../../../src/verification/faults/index.js'
import { mysqlDatabase, postgresDatabase } from '../../support/fencing/databases.js'
import { FAULT, fail, ignore, poolOfOne } from '../../support/fencing/pool-of-one.js'
import { consumerTool } from '../../support/host/packaging.js'
import { until } from '../../support/waiting/until.js'
import { sessionState } from './session-state.js'

const load = createRequire(consumerTool('pg-cursor'))
const [Cursor, QueryStream, copy] = ['pg-cursor', 'pg-query-stream', 'pg-copy-streams'].map((name) => load(name))

const databases = await Promise.all([postgresDatabase(), mysqlDatabase()])
const [postgres, mysql] = databases
after(() => Promise.all(databases.map((each) => each.end())))
await postgres.sql("CREATE FUNCTION set_up() RETURNS void LANGUAGE plpgsql AS 'BEGIN PREPARE once AS SELECT 1; END'")

const REFUSED = /statement was not sent/
const READ = 'SELECT 1'
const itself = (client) => client

// A process gets each warning once, so this test comes first.
test('only a statement after a failed write causes a warning', async (t) => {
  const { mock } = t.mock.method(process, 'emitWarning', ignore)
  const warnings = () =>
    mock.calls.filter((call) => call.arguments[1]?.code === 'HOLDFAST_LATE_STATEMENT').map((call) => call.arguments[0])
  for (const database of databases) {
    const { write, failAfter, pool, connectionId } = await poolOfOne(t, database)
    await write((client) => Promise.all([client.query(READ), client.query(READ)]))
    await failAfter((client) => client.query(READ))
    const id = await connectionId()
    let refused: unknown
    const interrupted = write(async (client) => {
      await database.sql(database === mysql ? `KILL ${id}` : `SELECT pg_terminate_backend(${id})`)
      await interrupted.catch(ignore)
      refused = await client.query(READ).catch(String)
    })
    await assert.rejects(interrupted, /connection lost/)
    await until('the callback has gone on', async () => refused !== undefined)
    await write((client) => {
      client.query = client.query.bind(client)
    })
    await pool.query(READ)
    await failAfter()
    await write(ignore)
  }
  assert.deepEqual(warnings(), [])

  const { write, failAfter, insert, count } = await poolOfOne(t, postgres)
  const client = await write(itself)
  await assert.rejects(client.query(insert), REFUSED)
  assert.deepEqual(warnings(), [])
  await failAfter()
  await assert.rejects(client.query(insert), REFUSED)
  assert.equal(await count(), 0)
  assert.equal(warnings().length, 1)
  assert.match(warnings()[0], /was refused/)
})

/** Each runs in the callback, and returns a function that sends the statement. */
const THROUGH_THE_VIEW = {
  postgres: {
    promise: (client, sql) => () => client.query(sql),
    'bound method': (client, sql) => client.query.bind(client, sql),
    callback: (client, sql) => () => promisify(client.query).call(client, sql, []),
    cursor: (client, sql) => () => client.query(new Cursor(sql)).read(1),
    stream: (client, sql) => () => client.query(new QueryStream(sql)).toArray(),
    COPY: (client, _, table) => () =>
      pipeline(Readable.from('1\n'), client.query(copy.from(`COPY ${table} FROM STDIN`))),
  },
  mysql: {
    promise: (client, sql) => () => client.query(sql),
    'bound method': (client, sql) => client.execute.bind(client, sql),
    'new prepared statement': (client, sql) => async () => (await client.prepare(sql)).execute([]),
    callback: (client, sql) => () => promisify((done) => client.connection.execute(sql, done))(),
    stream: (client, sql) => () => client.connection.query(sql).stream().toArray(),
  },
}

for (const database of databases)
  describe(database.dialect, () => {
    for (const [form, prepare] of Object.entries(THROUGH_THE_VIEW[database.dialect]))
      test(`a late ${form} is refused, also during the next write, and the connection stays`, async (t) => {
        const { failAfter, write, insert, table, count, connectionId } = await poolOfOne(t, database)
        const id = await connectionId()
        const [send] = await failAfter((client) => AsyncResource.bind(prepare(client, insert, table)))
        await assert.rejects(send(), REFUSED)
        await write(() => assert.rejects(send(), REFUSED))
        assert.deepEqual([await count(), await connectionId()], [0, id])
      })

    test('no statement commits, however soon after the failure it is sent', async (t) => {
      const { write, insert, count } = await poolOfOne(t, database)
      const sent = []
      const sendInEveryTick = async (client) => {
        for (let tick = 0; tick < 50; tick++)
          await sent.push(
            client.query(insert).then(
              () => 'sent',
              () => 'refused',
            ),
          )
      }
      await assert.rejects(
        write((client) => Promise.race([fail(), sendInEveryTick(client)])),
        FAULT,
      )
      assert.deepEqual([...new Set(await Promise.all(sent))], ['sent', 'refused'])
      assert.equal(await count(), 0)
    })

    const withMembers = (real) => Object.assign(real, { orm: { run: (sql) => real.query(sql) }, self: () => [real] })
    const BYPASSES = {
      "an object of the application's":
        ({ orm }, sql) =>
        () =>
          orm.run(sql),
      "a method of the application's"(client, sql) {
        const [real] = client.self()
        return () => real.query(sql)
      },
      ...(database === mysql && {
        'the inner connection':
          ({ connection }, sql) =>
          () =>
            connection.query(sql).stream().toArray(),
        'a prepared statement': (client, sql) => client.prepare(sql).then((statement) => () => statement.execute([])),
      }),
    }
    for (const [name, prepare] of Object.entries(BYPASSES))
      test(`a branch that goes through ${name} commits nothing, and the connection is closed`, async (t) => {
        const { failAfter, insert, count, connectionId } = await poolOfOne(t, database, { lend: withMembers })
        const id = await connectionId()
        const [{ send, refusal }] = await failAfter(async (client) => {
          const send = await prepare(client, insert)
          return { send, refusal: client.query(READ).then(send).catch(String) }
        })
        assert.match(await refusal, REFUSED)
        await assert.rejects(send())
        assert.notEqual(await connectionId(), id)
        assert.equal(await count(), 0)
      })

    const STORING = {
      assignment: (client) => Object.assign(client, { send: client.query.bind(client) }),
      defineProperty: (client) => Object.defineProperty(client, 'send', { value: client.query.bind(client) }),
    }
    for (const [name, store] of Object.entries(STORING))
      test(`what ${name} has stored on the client does not outlive a failed write`, async (t) => {
        const { write, failAfter, insert, count, connectionId } = await poolOfOne(t, database)
        const id = await connectionId()
        await failAfter(store)
        assert.notEqual(await connectionId(), id)
        await write((client) => (client.send ? client : store(client)).send(insert))
        assert.equal(await count(), 1)
      })

    test('a program that caches the client by connection is refused in only one further write', async (t) => {
      const { write, failAfter, insert, count } = await poolOfOne(t, database)
      const cache = {}
      const work = (client) => {
        const id = client.processID ?? client.threadId
        cache[id] ??= client
        return cache[id].query(insert)
      }
      await failAfter(work)
      await write((client) => assert.rejects(work(client), REFUSED))
      await write(work)
      assert.equal(await count(), 1)
    })

    test('a failure also revokes the client of an earlier write on that connection', async (t) => {
      const { write, failAfter, insert } = await poolOfOne(t, database)
      const earlier = await write(itself)
      await failAfter()
      await assert.rejects(earlier.query(insert), REFUSED)
    })

    test('a listener counts as stored until it is removed', async (t) => {
      const { failAfter, connectionId } = await poolOfOne(t, database)
      const id = await connectionId()
      await failAfter((client) => client.on('notice', ignore).off('notice', ignore))
      assert.equal(await connectionId(), id)
      await failAfter((client) => client.on('notice', ignore))
      assert.notEqual(await connectionId(), id)
    })

    test('patching and restoring a method leaves the original in place', async (t) => {
      const lent = []
      const { write } = await poolOfOne(t, database, { lend: (client) => lent.unshift(client) && client })
      await write(async (client) => {
        assert.ok(client instanceof lent[0].constructor)
        const { query } = client
        const patched = (...args) => query.apply(client, args)
        client.query = patched
        assert.equal(client.query, patched)
        await client.query(READ)
        client.query = query
        assert.equal(client.query, query)
        await Object.assign(Object.create(client), { query: (sql) => client.query(sql) }).query(READ)
      })
      assert.equal(lent[0].query, lent[0].constructor.prototype.query)
    })

    for (const double of [{}, new EventEmitter()])
      test(`a plain ${double.constructor.name} is passed on unchanged, and its connection stays`, async (t) => {
        const lend = (client) => {
          for (const name of ['query', 'execute', 'on', 'off', 'release', 'destroy'])
            double[name] = client[name]?.bind(client)
          return double
        }
        const { write, failAfter, connectionId } = await poolOfOne(t, database, { lend })
        const id = await connectionId()
        assert.equal((await failAfter((client) => Object.assign(client, { tag: 1 })))[0], double)
        assert.equal(await write(itself), double)
        assert.equal(await connectionId(), id)
      })

    test('at a 60 ms round trip, queued writes get done between failing ones, on one connection', async (t) => {
      const url = new URL(database.url)
      const proxy = await tcpProxy({ port: Number(url.port), latencyMs: 60 })
      url.port = String(proxy.port)
      const { write, insert, count, connectionId } = await poolOfOne(t, database, { url: url.href })
      t.after(() => proxy.close())
      const id = await connectionId()
      const twice = (client) => client.query(insert).then(() => client.query(insert))
      const failing = (client) => Promise.all([twice(client), fail()])
      await Promise.all([1, 2, 3].flatMap(() => [assert.rejects(write(failing), FAULT), write(twice)]))
      assert.deepEqual([await count(), await connectionId()], [6, id])
    })
  })

for (const [name, finish] of Object.entries({
  cursor: (client) => client.query(new Cursor('SELECT 1')).read(2),
  'query stream': (client) => client.query(new QueryStream('SELECT 1')).toArray(),
  COPY: (client, table) => pipeline(Readable.from('1\n'), client.query(copy.from(`COPY ${table} FROM STDIN`))),
}))
  test(`the commit waits for the statement that follows a ${name} which the callback has not awaited`, async (t) => {
    const { write, table, insert, count } = await poolOfOne(t, postgres)
    const work = async (client) => {
      // The answer must take longer than a turn of the event loop.
      client.query(new Cursor('SELECT pg_sleep(0.05)')).read(2)
      await finish(client, table)
      await client.query(insert)
    }
    const { working } = await write((client) => ({ working: work(client) }))
    await working
    assert.equal(await count(), name === 'COPY' ? 2 : 1)
  })

sessionState(postgres, mysql, { Cursor, QueryStream })

for (const setUp of ['PREPARE once AS SELECT 1', 'CREATE TEMPORARY TABLE once (id INTEGER)', 'SELECT set_up()'])
  for (const [form, send] of Object.entries({
    'with a callback': (client) => promisify(client.query).call(client, setUp),
    'with an error of its own': (client) => client.query(setUp).catch(fail),
  }))
    test(`a program that runs ${setUp} for each client ${form} recovers`, async (t) => {
      const { write, failAfter, connectionId } = await poolOfOne(t, postgres)
      const known = new WeakSet()
      const work = async (client) => known.has(client) || ((await send(client)) && known.add(client))
      await write(work)
      // The view cannot see what a function sets up, so the program gets a new view and repeats it.
      await (setUp.startsWith('SELECT') ? assert.rejects(write(work)) : failAfter(work))
      await assert.rejects(write(work))
      await write(work)
      // A failed callback that has sent PREPARE always loses its connection.
      if (setUp.startsWith('PREPARE')) return
      const id = await connectionId()
      await assert.rejects(write(send))
      assert.equal(await connectionId(), id, 'a duplicate that the view has not caused keeps the connection')
    })

test("a temporary table that a failed MySQL write's function has left fails only one further write", async (t) => {
  const { write, failAfter } = await poolOfOne(t, mysql)
  await mysql.sql('CREATE FUNCTION stage() RETURNS INT BEGIN CREATE TEMPORARY TABLE staging (id INT); RETURN 1; END')
  const create = (client) => client.query('SELECT stage()').catch(fail)
  await failAfter(create)
  await assert.rejects(write(create), FAULT)
  await write(create)
})

test('if the pool ignores the order to close a connection, later writes work, with a warning', async (t) => {
  const { mock } = t.mock.method(process, 'emitWarning', ignore)
  const lend = (client) => Object.assign(client, { release: client.release.bind(client, false) })
  const { write, failAfter, pool, insert, count } = await poolOfOne(t, postgres, { lend })
  const work = (client) => {
    client.orm ??= { client }
    return client.orm.client.query(insert)
  }
  await failAfter(work)
  await pool.query(READ)
  await write(work)
  assert.equal(await count(), 1)
  assert.match(mock.calls[0].arguments[0], /did not close/)
})

describe('a callback that throws frees the next holder, although it has left open', { concurrency: true }, () => {
  const MANY = "SELECT repeat('x', 1000) FROM generate_series(1, 100000)"
  const OPEN = {
    'a cursor': [
      postgres,
      async (client) => {
        const cursor = client.query(new Cursor(MANY))
        await cursor.read(1)
        return { goOn: () => assert.rejects(cursor.read(1).finally(() => cursor.close())) }
      },
    ],
    'a query stream': [
      postgres,
      async (client) => {
        const stream = client.query(new QueryStream(MANY))
        await once(stream, 'readable')
        return { goOn: () => assert.rejects(stream.toArray()) }
      },
    ],
    'COPY FROM': [
      postgres,
      (client, table) => {
        const stream = client.query(copy.from(`COPY ${table} FROM STDIN`))
        stream.write('1\n')
        return { goOn: () => assert.equal(stream.write('2\n'), false) }
      },
    ],
    'COPY TO': [postgres, (client) => once(client.query(copy.to(`COPY (${MANY}) TO STDOUT`)), 'readable')],
    'a mysql2 stream': [
      mysql,
      async (client) => {
        await client.query('SET net_write_timeout = 3600')
        await once(client.connection.query("SELECT repeat('x', 1000) FROM seq_1_to_100000").stream(), 'readable')
      },
    ],
  }
  for (const [name, [database, open]] of Object.entries(OPEN))
    test(name, { timeout: 45_000 }, async (t) => {
      const { failAfter, insert, table, takeOver, count, connectionId } = await poolOfOne(t, database, {
        idleMs: 4_000,
      })
      const id = await connectionId()
      const [branch] = await failAfter((client) => client.query(insert).then(() => open(client, table)))
      await takeOver()
      await branch?.goOn?.()
      assert.notEqual(await connectionId(), id)
      assert.equal(await count(), 0)
    })
})

test("MySQL's error does not claim that the callback's own transaction was rolled back", async (t) => {
  const { write, insert, count } = await poolOfOne(t, mysql)
  const { message } = await write(async (client) => {
    for (const statement of ['BEGIN', insert, 'COMMIT']) await client.query(statement)
  }).catch(itself)
  assert.equal(await count(), 1)
  assert.match(message, /BEGIN.*later ones may have been committed/)
  assert.doesNotMatch(message, /rolled back/)
})
