/** The table of fences on MySQL: damaged, locked, or out of reach for its user. Each time it is said what to do, and no fence falls. */
import assert from 'node:assert/strict'
import { describe, type TestContext, test } from 'node:test'
import { createConnection } from 'mysql2/promise'
import { type LeasesOptions, StoreUnavailableError, StoreUnsafeError } from '../../../src/index.js'
import { mysqlFixture } from '../../support/mysql/fixture.js'
import { until } from '../../support/until.js'

const fixture = await mysqlFixture()
const T = 'holdfast_lease_fences'
const GOOD = '(bucket SMALLINT NOT NULL PRIMARY KEY, fence BIGINT NOT NULL)'
const fill = (fence: string) => `INSERT INTO ${T} (bucket, fence) SELECT seq, ${fence} FROM seq_0_to_63`
const AHEAD = 4_000_000_000_000_000n

/** What is said to who asks for a key. */
async function refusal(t: TestContext, user = 'root', key = 'k'): Promise<string> {
  const error = await fixture
    .leases(t, {}, {}, { user })
    .tryAcquire(key)
    .catch((reason) => reason)
  assert.ok(error instanceof StoreUnsafeError, `${error}`)
  assert.doesNotMatch(error.message, /\n/)
  return error.message
}

/** The statements that it ends with. */
const advised = (message: string): string[] =>
  (/run(?:, with an N [^:]*)?: (.*;)/.exec(message)?.[1] ?? '').split(/(?<=;) /).filter((line) => line !== '')

async function fenceOf(t: TestContext): Promise<bigint> {
  const lease = await fixture.leases(t).acquire('k', { waitMs: 0 })
  await lease.release()
  return lease.fence
}

describe('a table of fences that is damaged', () => {
  for (const [what, columns, fence, isLost] of [
    ['at the largest number there is', GOOD, '9223372036854775807', true],
    ['text that is no number', '(bucket VARCHAR(9) PRIMARY KEY, fence VARCHAR(20))', "'abc'", true],
    ['empty', '(bucket SMALLINT PRIMARY KEY, fence BIGINT)', 'NULL', true],
    ['too small for a fence', '(bucket SMALLINT PRIMARY KEY, fence INT)', '7', false],
  ] as const)
    test(`${what}: the statements that are advised repair it`, async (t) => {
      await fixture.server.sql(`DROP TABLE IF EXISTS ${T}`, `CREATE TABLE ${T} ${columns}`, fill(fence))
      const message = await refusal(t)
      assert.match(message, /damaged; somebody who may has to run/)
      assert.equal(/no smaller than any fence that was ever given/.test(message), isLost)
      const statements = advised(message).map((line) => line.replace('fence = N', `fence = ${AHEAD}`))
      assert.notEqual(statements.length, 0, message)
      await fixture.server.sql(...statements)
      const got = await fenceOf(t)
      assert.ok(!isLost || got === AHEAD + 1n, `${got}`)
    })

  test('the advice for a column of text keeps the numbers in it, and refuses to make a 0 of anything else', async (t) => {
    await fixture.server.sql(`DROP TABLE ${T}`, `CREATE TABLE ${T} (bucket VARCHAR(9) PRIMARY KEY, fence VARCHAR(16))`)
    await fixture.server.sql(fill("'9999999999999999'"))
    const repair = advised(await refusal(t))
    assert.match(repair.join(' '), /^SET sql_mode = 'STRICT_ALL_TABLES'; ALTER TABLE/)
    await fixture.server.sql(`UPDATE ${T} SET fence = 'x' WHERE bucket = '5'`)
    await assert.rejects(fixture.server.sql("SET sql_mode = ''", ...repair), /incorrect integer/i)
    await fixture.server.sql(`UPDATE ${T} SET fence = '9999999999999999' WHERE bucket = '5'`, ...repair)
    assert.equal(await fenceOf(t), 10_000_000_000_000_000n)
  })

  test("somebody else's table, or a view: it is to be renamed; a column more does no harm", async (t) => {
    for (const [made, seen] of [
      [`CREATE TABLE ${T} (bucket INT)`, /lacks the column fence/],
      [`CREATE VIEW ${T} AS SELECT 1 AS bucket, 2 AS fence`, /is a view/],
    ] as const) {
      await fixture.server.sql(`DROP TABLE IF EXISTS ${T}`, `DROP TABLE IF EXISTS ${T}_other`, made)
      const message = await refusal(t)
      assert.match(message, seen)
      await fixture.server.sql(...advised(message))
      await fenceOf(t)
    }
    await fixture.server.sql(`DROP VIEW ${T}_other`, `DROP TABLE ${T}`)
    await fixture.server.sql(
      `CREATE TABLE ${T} (bucket SMALLINT PRIMARY KEY, fence BIGINT NOT NULL, more INT NOT NULL)`,
    )
    await fenceOf(t)
  })

  test('a row that is removed while leases are taken is made again', async (t) => {
    const leases = fixture.leases(t)
    await (await leases.acquire('k')).release()
    await fixture.server.sql(`DELETE FROM ${T}`)
    await (await leases.acquire('k', { waitMs: 0 })).release()
  })
})

describe('a table of fences that its user may not use', () => {
  test('the GRANT that is advised is enough, also for who has used it before', async (t) => {
    await fenceOf(t)
    await fixture.server.sql("CREATE USER few@'%'", "GRANT SELECT ON test.* TO few@'%'")
    const message = await refusal(t, 'few')
    assert.match(message, /GRANT SELECT, INSERT, UPDATE ON `test`\.holdfast_lease_fences TO 'few'@'%';/)
    await fixture.server.sql(...advised(message))
    const leases = fixture.leases(t, {}, {}, { user: 'few' })
    await (await leases.acquire('k', { waitMs: 0 })).release()
    await fixture.server.sql(`REVOKE UPDATE ON test.${T} FROM few@'%'`)
    await assert.rejects(leases.acquire('k', { waitMs: 0 }), StoreUnsafeError)
    // Nothing of the refused claim stays.
    assert.equal(await fixture.holderOf('k'), null)
  })

  test('no table, and no right to make one: the statements that are advised are enough', async (t) => {
    await fixture.server.sql(`DROP TABLE ${T}`, "CREATE USER none@'%'", "GRANT SELECT ON test.* TO none@'%'")
    await fixture.server.sql(...advised(await refusal(t, 'none')))
    await (await fixture.leases(t, {}, {}, { user: 'none' }).acquire('k', { waitMs: 0 })).release()
  })

  test('transactions that are read-only by default are refused like a read-only server, unless there are no fences', async (t) => {
    await fixture.server.sql('SET GLOBAL tx_read_only = 1')
    t.after(() => fixture.server.sql('SET GLOBAL tx_read_only = 0'))
    const message = await refusal(t)
    await (await fixture.leases(t, {}, { fencing: 'none' }).acquire('k')).release()
    await fixture.server.sql(...advised(message))
    await fenceOf(t)
  })
})

describe('a table of fences that somebody has locked', () => {
  for (const how of [
    `LOCK TABLES ${T} READ`,
    `LOCK TABLES ${T} WRITE`,
    'FLUSH TABLES WITH READ LOCK',
    `SELECT * FROM ${T} FOR UPDATE`,
  ])
    test(`${how}: that is said, nobody is named as the holder, and who waits gets the key afterwards`, async (t) => {
      await fenceOf(t)
      const options: LeasesOptions = { ttlMs: 30_000 }
      const [holder, one, other] = [fixture.leases(t, options), fixture.leases(t, options), fixture.leases(t, options)]
      const held = await holder.acquire('held')
      const locker = await createConnection(fixture.server.config)
      t.after(() => locker.destroy())
      await locker.query('BEGIN')
      await locker.query(how)
      const told: string[] = []
      let isLocked = true
      const waits = [one, other].map((leases) => {
        leases.observe((event) => {
          if (isLocked && event.type === 'attempt')
            told.push(event.why ?? event.holder ?? `${event.error ?? event.outcome}`)
        })
        return leases.acquire('nobodyhas')
      })
      // On the same connection as a lease that goes on.
      await assert.rejects(
        holder.tryAcquire('another'),
        (error) => error instanceof StoreUnavailableError && /somebody has locked the table/.test(error.message),
      )
      await until('a waiter is told why', async () => told.some((each) => /has locked the table/.test(each)))
      await held.renew()
      assert.equal(held.held, true)
      assert.equal(await holder.inspect('nobodyhas'), null)
      isLocked = false
      await locker.end()
      for (const wait of waits) void wait.then((lease) => lease.release())
      await Promise.all([...waits, held.release()])
      await until('both have had it', async () => (await fixture.holderOf('nobodyhas')) === null)
      // Where only rows are locked, the server does not tell a wait from a write that takes its time.
      const isTrue = /^somebody has locked the table of fences|^held$/
      // Between its lock and its fence, and before it gives the lock back, a connection looks like a holder for an instant: whoever asks just then may
      // be told so once, and not again.
      const named = told.filter((each) => !isTrue.test(each))
      assert.ok(named.length <= 1, `${named}`)
      assert.ok(told.some((each) => each !== 'held'))
    })
})
