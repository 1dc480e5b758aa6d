/** Runs code from the manual and from `examples/` under the failure that it handles, on a real database. */
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { after, describe, type TestContext, test } from 'node:test'
import createKnex from 'knex'
import pg from 'pg'
import { connect } from '../../../src/connect/index.js'
import { fenceMigration, knexTransactions, postgresGuard } from '../../../src/fencing/index.js'
import { deferred } from '../../../src/util/async.js'
import { settling } from '../../support/core/fixture.js'
import { JsonChild } from '../../support/processes/json-child.js'
import { edited, example, exampleFile, runExample } from '../../support/repository/manual.js'
import { establishedPostgres } from '../../support/servers/postgres.js'
import { until } from '../../support/waiting/until.js'

const server = await establishedPostgres()
const url = `${server.url()}?locks=table`
const [leases, rival] = [await connect(url), await connect(url)]
const knex = createKnex({ client: 'pg', connection: server.url() })
after(async () => {
  await Promise.all([leases.close(), rival.close(), knex.destroy()])
  await server.end()
})
await server.sql(`${fenceMigration({ dialect: 'postgres' }).up.join(';')};
  CREATE TABLE accounts (id integer PRIMARY KEY, balance integer)`)

/** Stops a holder at one line. `expire()` then frees its keys without its knowledge, as a long pause would. */
function pausePoint() {
  const [reached, resumed] = [deferred(), deferred()]
  return {
    pause() {
      reached.resolve()
      return resumed.promise
    },
    async expire(...keys: string[]) {
      await reached.promise
      for (const key of keys) await rival.revoke(key, { force: true })
    },
    /** Resumes the holder when its successor has finished, or waits for one of its rows. */
    async resumeAfter(successor: Promise<unknown>) {
      const seen = settling(successor)
      const isBlocked = async () => (await server.sql('SELECT 1 FROM pg_locks WHERE NOT granted')).length > 0
      await until('the successor ends or waits', async () => seen.state !== 'pending' || isBlocked()).finally(
        resumed.resolve,
      )
      await successor
    },
  }
}

test("the README's refund commits once, also after a crash before its commit", async () => {
  await server.sql('TRUNCATE accounts, holdfast_fences; INSERT INTO accounts VALUES (7, 0)')
  const code = edited(example('../README', 'A guarded write', 'js'), /postgres:\/\/[^']+/, url)
  const printed: string[] = []
  const scope = { connect, postgresGuard, pg, console: { log: (line) => printed.push(line), error() {} } }
  const crashing = edited(code, /WHERE id = 7/, '$&; SELECT pg_terminate_backend(pg_backend_pid())')
  await runExample(edited(crashing, /\),\n\)/, '$&.catch(() => ({ ran: false }))'), scope)
  assert.deepEqual(await server.sql('SELECT balance FROM accounts'), ['0'])
  await runExample(code, scope)
  await runExample(code, scope)
  assert.deepEqual(printed.slice(1), ['credited', 'already credited'])
  assert.deepEqual(await server.sql('DELETE FROM accounts RETURNING balance'), ['5'])
})

describe('recording a payment', () => {
  const code = example('../examples/recipes', 'Recording a payment', 'ts')
  const lease = (fence: bigint, key = 'customer:1') => ({ key, fence })
  const rows = () => server.sql("SELECT id || ' ' || coalesce(receipt, 'pending') FROM payments ORDER BY id")

  /** The service charges once for each key. `afterCharge` runs before it replies. */
  async function setUp(t: TestContext, afterCharge = (_key: string): unknown => undefined) {
    await server.sql(`DROP TABLE IF EXISTS payments; TRUNCATE holdfast_fences; ${/CREATE TABLE .*/.exec(code)[0]}`)
    const charged = new Map<string, number>()
    async function charge(cents: number, { idempotencyKey }) {
      if (!charged.has(idempotencyKey)) charged.set(idempotencyKey, cents)
      await afterCharge(idempotencyKey)
      return 'paid'
    }
    const scope = { pg, postgresGuard, charge, connectionString: server.url(), console: { error() {} } }
    const source = edited(code, /Pool\(\)/, 'Pool({ connectionString })')
    const recipe = await runExample(source, scope, '{ pay, sweep, guard, pool }')
    t.after(() => recipe.pool.end())
    return { ...recipe, charges: () => Object.fromEntries(charged) }
  }

  test('the sweep completes a payment whose reply was lost, although another keeps failing', async (t) => {
    const failing = new Set(['a', 'b'])
    const { pay, sweep, charges } = await setUp(t, (key) => failing.has(key) && Promise.reject(new Error('no reply')))
    for (const id of failing) await assert.rejects(pay(lease(1n), id, 100), /no reply/)
    assert.deepEqual(await rows(), ['a pending', 'b pending'])
    failing.delete('b')
    await sweep()
    assert.deepEqual([await rows(), charges()], [['a pending', 'b paid'], { a: 100, b: 100 }])
  })

  test('a holder that is replaced during the payment records it, and pays nothing more', async (t) => {
    const takeOver = t.mock.fn(() => guard.advance(lease(2n)))
    const { pay, guard, charges } = await setUp(t, takeOver)
    await pay(lease(1n), 'a', 100)
    await assert.rejects(pay(lease(1n), 'b', 100), { name: 'StaleFenceError' })
    await pay(lease(2n), 'a', 100)
    assert.deepEqual([await rows(), charges(), takeOver.mock.callCount()], [['a paid'], { a: 100 }, 1])
  })

  test("one customer's token does not refuse another customer's payment", async (t) => {
    const { pay } = await setUp(t)
    await pay(lease(9n), 'a', 100)
    await pay(lease(1n, 'customer:2'), 'b', 100)
    assert.deepEqual(await rows(), ['a paid', 'b paid'])
  })
})

describe('a holder that is paused until its lease expires', () => {
  const withKnex = { knex, knexTransactions, postgresGuard }
  const addOne = example('guides/locks', 'Locks and transactions', 'js')
  const addTen = (id: number) =>
    runExample(edited(edited(addOne, /\+ 1\b/, '+ 10'), /\b7\b/g, String(id)), { leases: rival, ...withKnex })
  const reset = () => server.sql('TRUNCATE accounts; INSERT INTO accounts VALUES (1, 0), (2, 0), (7, 0)')
  const balanceOf = async (id: number) => Number(await server.sql(`SELECT balance FROM accounts WHERE id = ${id}`))

  /** A holder can also pause after the guard's last check, so the bare tokens must keep the data right. */
  const withoutLastCheck = (code: string) =>
    `${edited(code, /(?<=guard\.write\()\w+/, 'bare($&)')}
    function bare({ key, fence, leases }) { return leases ? { leases: leases.map(bare) } : { key, fence } }`

  for (const [result, recipe, balance] of [
    ['writes nothing once it knows of the loss', addOne, 10],
    ['loses no update, even without its last check', withoutLastCheck(addOne), 11],
  ] as const)
    test(`between its read and its update ${result}`, async () => {
      await reset()
      const { pause, expire, resumeAfter } = pausePoint()
      const code = edited(recipe, /(?=await trx.*update)/, 'await pause();')
      const holder = runExample(code, { leases, ...withKnex, pause }).catch(({ name }) => name)
      await expire('account:7')
      if (recipe === addOne) await until('the holder notices', async () => !leases.heldKeys().includes('account:7'))
      await resumeAfter(addTen(7))
      assert.deepEqual([await holder, await balanceOf(7)], ['LeaseLostError', balance])
    })

  test("past its transaction's timeout finds the loss in its signal, and writes nothing", async () => {
    await reset()
    const short = edited(
      edited(addOne, /Transactions\(knex\)/, '$&, { idleMs: 4_000 }'),
      /waitMs/,
      'ttlMs: 5_000, waitMs',
    )
    // The block stands for a pause of the whole process, in which no thread renews the lease.
    await using leases = await connect(url, { heartbeat: 'event-loop' })
    const code = edited(short, /(?=await trx.*update)/, 'pause(lease);')
    let signal: AbortSignal
    function pause(lease) {
      signal = lease.signal
      Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 5_500)
    }
    const error = await runExample(code, { leases, ...withKnex, pause }).catch((thrown) => thrown)
    assert.match(error.message, /idle-in-transaction timeout|Connection terminated|not queryable|ECONNRESET|EPIPE/)
    assert.deepEqual([signal.reason?.name, await balanceOf(7)], ['LeaseLostError', 0])
  })

  test('before its transaction writes nothing', async () => {
    await reset()
    const { pause, expire, resumeAfter } = pausePoint()
    const late = edited(addOne, /(?=guard\.write)/, 'pause().then(() => ').replace(/^ {2}\}\)/m, '$&)')
    const holder = runExample(late, { leases, ...withKnex, pause }).catch(({ name }) => name)
    await expire('account:7')
    await resumeAfter(addTen(7))
    assert.deepEqual([await holder, await balanceOf(7)], ['StaleFenceError', 10])
  })

  /** Moves 1 from the first account to the second, while a rival deposits 10 in one of them. Returns the total. */
  async function transferDuringDeposit(code: string, id: number) {
    await reset()
    const { pause, expire, resumeAfter } = pausePoint()
    async function transfer(trx) {
      const [from, to] = await trx('accounts').whereIn('id', [1, 2]).orderBy('id')
      await pause()
      await trx.raw('UPDATE accounts SET balance = ? WHERE id = 1', [from.balance - 1])
      await trx.raw('UPDATE accounts SET balance = ? WHERE id = 2', [to.balance + 1])
    }
    const guard = postgresGuard(knexTransactions(knex))
    const holder = assert.rejects(runExample(code, { leases, guard, transfer }), { name: 'LeaseLostError' })
    await expire('account:1', 'account:2')
    await resumeAfter(addTen(id))
    await holder
    return (await balanceOf(1)) + (await balanceOf(2))
  }
  const severalKeys = () => withoutLastCheck(example('guides/locks', 'Several keys', 'js'))

  test('in a transfer loses no deposit under either key', async () => {
    for (const id of [1, 2]) assert.equal(await transferDuringDeposit(severalKeys(), id), 10)
  })

  test('control: a transfer that checks only its first key loses a deposit', async () => {
    assert.equal(await transferDuringDeposit(edited(severalKeys(), /bare\(group/, "bare(group.get('account:1')"), 2), 0)
  })

  test('in the first of three Knex migrations leaves none pending after its successor', async (t) => {
    const { pause, expire, resumeAfter } = pausePoint()
    const applied: string[] = []
    const migrationSource = {
      getMigrations: async () => ['a', 'b', 'c'],
      getMigrationName: (name: string) => name,
      getMigration: async (name: string) => ({
        up: () => (name === 'a' ? pause() : Promise.resolve()).then(() => applied.push(name)),
        down: async () => {},
      }),
    }
    function migrate(replica) {
      const db = createKnex({ client: 'pg', connection: server.url(), migrations: { migrationSource } })
      t.after(() => db.destroy())
      return runExample(exampleFile('examples/frameworks/knex.ts'), { replica, db }, 'migrate(replica, db)')
    }
    const holder = settling(migrate(leases))
    await expire('migrations')
    // The holder has noticed the loss when it resumes, so it applies no further migration.
    await until('the holder notices', async () => !leases.heldKeys().includes('migrations'))
    await resumeAfter(migrate(rival))
    assert.deepEqual(applied, ['a', 'b', 'c'])
    await until('the holder rejects', async () => holder.state === 'rejected')
  })
})

test("the production example's migration may outlast the timeout of its pool", async (t) => {
  const [code] = exampleFile('examples/production/server.js').match(/(?<=^const schema = .*\n)(?:.+\n)+/m)
  const pool = new pg.Pool({ connectionString: server.url(), query_timeout: 100 })
  t.after(() => pool.end())
  await runExample(code, { leases, pool, schema: 'SELECT pg_sleep(0.5); CREATE TABLE migrated AS SELECT 1' })
  assert.deepEqual(await server.sql('SELECT * FROM migrated'), ['1'])
})

/** Starts a replica. `runs-recipe.ts` lists the names that its code can use. */
function startReplica(t: TestContext, namespace: string, code: string) {
  const program = new URL('../../support/children/runs-recipe.js', import.meta.url)
  const child = new JsonChild<{ event: string }>(program, [url, namespace, code])
  t.after(() => child.kill())
  const closed = once(child.process, 'close')
  return { child, outcome: () => closed.then(([status]) => [status, ...child.events.map(({ event }) => event)]) }
}

describe('the graceful shutdown', () => {
  const [recipe, worker] = [0, 1].map((index) => example('guides/ttl-and-shutdown', 'Graceful shutdown', 'ts', index))
  const code = `${recipe}\n${worker}`

  test('is the same in the README and the guides', () => {
    for (const page of ['README', 'docs/guides/scheduled-jobs', 'docs/guides/leader-election'])
      assert.ok(exampleFile(`${page}.md`).includes(recipe), page)
  })

  test('lets a job take further locks through two signals, and turns a standby away', async (t) => {
    await using holder = await connect(url, { namespace: 'job' })
    await using _held = await holder.acquire('worker')
    const given = `const processBatch = () => report('batch')
      leases.once('invoices', { slot: 'a' }, async () => {
        report('working')
        for (let n = 0; n < 2; n++) await once(process, 'SIGTERM').then(() => report('signal ' + n))
        for (let n = 0; n < 10; n++) await leases.run('customer ' + n, () => {})
        report('invoiced')
      });`
    const { child, outcome } = startReplica(t, 'job', given + code)
    for (const event of ['working', 'signal 0']) await child.waitFor(event).then(() => child.process.kill('SIGTERM'))
    assert.deepEqual(await outcome(), [0, 'working', 'signal 0', 'signal 1', 'invoiced'])
    assert.equal((await holder.history('invoices')).runs[0].outcome, 'succeeded')
  })

  test('lets a replica that waits for the key finish its other work', async (t) => {
    await using holder = await connect(url, { namespace: 'waiting' })
    await using _held = await holder.acquire('worker')
    const given = `const processBatch = () => report('batch')
      const other = await leases.acquire('other')
      once(process, 'SIGTERM').then(() => sleep(500)).then(() => (report('other work ends'), other.release()))
      setImmediate(report, 'waiting');`
    const { child, outcome } = startReplica(t, 'waiting', given + code)
    await child.waitFor('waiting')
    await child.kill('SIGTERM')
    assert.deepEqual(await outcome(), [0, 'waiting', 'other work ends'])
    assert.equal(await holder.inspect('other'), null)
  })

  test('frees the keys of work that outlasts the drain', async (t) => {
    const given = `const processBatch = ({ signal }) => (report('working'), sleep(600_000, null, { signal }))
      const other = await leases.acquire('other')
      once(other.signal, 'abort').then(() => sleep(300)).then(() => other.release());`
    const { child, outcome } = startReplica(t, 'holding', given + edited(code, /15_000/, '200'))
    await child.waitFor('working')
    await child.kill('SIGTERM')
    assert.deepEqual(await outcome(), [0, 'working'])
    await using observer = await connect(url, { namespace: 'holding' })
    assert.deepEqual([await observer.inspect('worker'), await observer.inspect('other')], [null, null])
  })

  const failures = {
    'work that throws': "Promise.reject(new Error('bad batch'))",
    'a lost lease': "leases.revoke('worker').then(() => lease.renew())",
  }
  /** The other work holds a key until the test lets it end. */
  const otherWork = `leases.run('other', async (lease) => {
      await once(process, 'SIGUSR2')
      lease.assertHeld()
      report('other work ends')
    })
    while (!leases.heldKeys().includes('other')) await sleep(10)
    const close = leases.close.bind(leases)
    leases.close = (options) => (report('closing'), close(options));`
  const beginsToClose = (child: JsonChild<{ event: string }>) =>
    until('the shutdown begins', async () => child.events.some(({ event }) => event === 'closing'))
  for (const [index, [name, failure]] of Object.entries(failures).entries())
    test(`after ${name}, lets other work finish, and exits with 1`, async (t) => {
      const given = `${otherWork}const processBatch = (lease) => (report('working'), ${failure});`
      const { child, outcome } = startReplica(t, `failing${index}`, given + code)
      await beginsToClose(child)
      child.process.kill('SIGUSR2')
      assert.deepEqual(await outcome(), [1, 'working', 'closing', 'other work ends'])
      await using observer = await connect(url, { namespace: `failing${index}` })
      assert.deepEqual([await observer.inspect('worker'), await observer.inspect('other')], [null, null])
    })

  test('after a failure is not cut short by a signal', async (t) => {
    const given = `${otherWork}const processBatch = () => ${failures['work that throws']};
      process.once('SIGTERM', () => setTimeout(report, 200, 'signalled'));`
    const { child, outcome } = startReplica(t, 'signalled', given + code)
    await beginsToClose(child)
    child.process.kill('SIGTERM')
    await child.waitFor('signalled')
    child.process.kill('SIGUSR2')
    assert.deepEqual(await outcome(), [1, 'closing', 'closing', 'signalled', 'other work ends'])
  })
})

test('a timer that calls once() survives work that throws, and runs it again', async (t) => {
  const [timers] = example('guides/testing', 'Fake timers', 'js').match(/^ {2}for \(const replica.*?^ {2}\}$/ms)
  const given = `const other = leases
    let runs = 0
    const send = () => (report('run ' + ++runs), sleep(20).then(() => Promise.reject(new Error('no mail server'))));`
  const { child } = startReplica(
    t,
    'timer',
    given + edited(edited(timers, /everyMs: 60_000/, 'everyMs: 1_000'), /60_000/, '200'),
  )
  await child.waitFor('run 3')
})
