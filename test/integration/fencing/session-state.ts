/** What a failed write leaves on its connection for the pool's next user. */
import assert from 'node:assert/strict'
import { describe, test } from 'node:test'
import { raw } from 'mysql2'
import { tcpProxy } from '../../../src/verification/faults/index.js'
import { FAULT, fail, ignore, poolOfOne } from '../../support/fencing/pool-of-one.js'
import { until } from '../../support/waiting/until.js'

const PADDING = `'${'x'.repeat(5_000)}'`

/** Fails a write while one of its branches is between `change` and `undo`, and waits for that branch. */
async function failBetween(write, change, undo: string): Promise<void> {
  let branch: Promise<unknown>
  const writing = write((client) => {
    const changed = change(client)
    branch = changed.then(() => writing.catch(ignore)).then(() => client.query(undo).catch(ignore))
    return Promise.all([branch, changed.then(fail)])
  })
  await assert.rejects(writing, FAULT)
  await branch
}

const send =
  (...args) =>
  (client) =>
    client.query(...args)

export function sessionState(postgres, mysql, { Cursor, QueryStream }): void {
  const several = `${mysql.url}?multipleStatements=true`

  describe('after a failed MySQL write, the next user has foreign key checks, although a branch had sent', () => {
    const SET = 'SET foreign_key_checks = 0'
    const CHANGES = {
      SET: send(SET),
      'SET as an object': send({ sql: SET }),
      'SET through execute()': (client) => client.execute(SET),
      'SET after a comment': send(`/* SELECT */ ${SET}`),
      'SET in an executable comment': send('/*!40014 SET foreign_key_checks = */ (SELECT 0)'),
      'SET after a long statement': send(`SELECT ${PADDING}; ${SET}`),
      'SET as a raw parameter': send('SELECT ?', [[raw(`1; ${SET}`)]]),
    }
    for (const [name, change] of Object.entries(CHANGES))
      test(name, async (t) => {
        const { write, pool } = await poolOfOne(t, mysql, { url: several })
        await failBetween(write, change, 'SET foreign_key_checks = 1')
        assert.equal((await pool.query('SELECT @@foreign_key_checks AS checks'))[0][0].checks, 1)
      })
  })

  test("a MySQL write does not call a parameter's unused getter", async (t) => {
    const { write } = await poolOfOne(t, mysql)
    const parameters = Object.defineProperty({ id: 1 }, 'label', { enumerable: true, get: () => assert.fail('called') })
    const [rows] = await write((client) =>
      client.query({ sql: 'SELECT :id AS id', namedPlaceholders: true }, parameters),
    )
    assert.deepEqual(rows, [{ id: 1 }])
  })

  const LOCK = 'SELECT pg_advisory_lock(7)'
  const DIALECTS = [
    {
      database: mysql,
      isFree: "SELECT IS_FREE_LOCK('seven')",
      unlock: "DO RELEASE_LOCK('seven')",
      locks: {
        'a query': send("SELECT GET_LOCK('seven', 30)"),
        'the end of a long query': send(`SELECT ${PADDING}, GET_LOCK(?, 30)`, ['seven']),
      },
      harmless: [
        send("/* a; b */ SELECT 'ready; set; go', ?, ?", [[1, new Date()], Buffer.from('a')]),
        (client) => client.execute({ sql: 'SELECT ?', values: [1] }),
      ],
    },
    {
      database: postgres,
      isFree: "SELECT (count(*) = 0)::int FROM pg_locks WHERE locktype = 'advisory'",
      unlock: 'SELECT pg_advisory_unlock(7)',
      locks: {
        'a query': send(LOCK),
        'the end of a long query': send(`SELECT ${PADDING}; ${LOCK}`),
        'a named query': send({ name: 'lock', text: LOCK }),
        'the name of an earlier query': send({ name: 'earlier' }),
        EXECUTE: send('EXECUTE earlier'),
        'a query stream': (client) => client.query(new QueryStream(LOCK)).toArray(),
      },
      harmless: [
        send("SET LOCAL search_path = 'other'; SET statement_timeout = '1min'; SELECT pg_advisory_xact_lock(7)"),
        send({ name: 'read', text: 'SELECT $1::int', values: [1] }),
        (client) => client.query(new Cursor('SELECT 1')).read(2),
        (client) => client.query(new QueryStream('SELECT 1')).toArray(),
      ],
    },
  ]

  for (const { database, isFree, unlock, locks, harmless } of DIALECTS)
    describe(`session state on ${database.dialect}`, () => {
      const lock = locks['a query']
      const released = () => until('the lock is free', async () => String(await database.sql(isFree)) === '1')

      for (const [name, take] of Object.entries(locks))
        test(`a failed write releases a lock that was taken by ${name}`, async (t) => {
          const { write, pool } = await poolOfOne(t, database)
          if (database === postgres) await pool.query({ name: 'earlier', text: LOCK }).then(() => pool.query(unlock))
          await failBetween(write, take, unlock)
          await released()
        })

      test('the connection stays after a successful change, and after failures that a rollback undoes', async (t) => {
        const { write, failAfter, connectionId } = await poolOfOne(t, database)
        const id = await connectionId()
        await write((client) => lock(client).then(() => client.query(unlock)))
        for (const work of harmless) await failAfter(work)
        assert.equal(await connectionId(), id)
      })

      test('a connection that the callback has released is not closed under its next user', async (t) => {
        const { pool, failAfter } = await poolOfOne(t, database)
        const [next] = await failAfter(async (client) => {
          await lock(client)
          client.release()
          return database === postgres ? pool.connect() : pool.getConnection()
        })
        await assert.doesNotReject(next.query(unlock))
      })

      test('at a 60 ms round trip, queued writes get the lock and commit between failing ones', async (t) => {
        const url = new URL(database.url)
        const proxy = await tcpProxy({ port: Number(url.port), latencyMs: 60 })
        url.port = String(proxy.port)
        const { write, insert, count } = await poolOfOne(t, database, { url: url.href })
        t.after(() => proxy.close())
        const work = async (client) => {
          await lock(client)
          await client.query(insert)
          await client.query(unlock)
        }
        await Promise.all([1, 2].flatMap(() => [failBetween(write, lock, unlock), write(work)]))
        assert.equal(await count(), 2)
        await released()
      })
    })

  test('a temporary table does not outlive a failed MySQL write', async (t) => {
    const { write, failAfter } = await poolOfOne(t, mysql)
    const create = send('CREATE TEMPORARY TABLE staging (id INTEGER)')
    await failAfter(create)
    await assert.doesNotReject(write(create))
  })

  test("mysql2's pool.end() resolves during the rollback of a write that has used prepare()", async (t) => {
    const { pool, write, insert, count } = await poolOfOne(t, mysql)
    let ending: Promise<void>
    const writing = write(async (client) => {
      await (await client.prepare(insert)).execute([])
      // The rollback is queued behind this statement.
      ending = client.query('DO SLEEP(0.05)').then(() => pool.end())
      throw FAULT
    })
    await assert.rejects(writing, FAULT)
    await ending
    assert.equal(await count(), 0)
  })
}
