/** Runs examples from the manual, with rivals, pauses and crashes. */
import assert from 'node:assert/strict'
import { execFile } from 'node:child_process'
import { once } from 'node:events'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { after, describe, type TestContext, test } from 'node:test'
import { promisify } from 'node:util'
import createKnex from 'knex'
import pg from 'pg'
import { connect } from '../../../src/connect/index.js'
import { checkFence, fenceMigration, knexTransactions, postgresGuard } from '../../../src/fencing/index.js'
import type { Lease } from '../../../src/index.js'
import { CLIENT_LISTENER, IDLE_TIMEOUT } from '../../support/orms/manual.js'
import { JsonChild } from '../../support/processes/json-child.js'
import { edited, example, runExample, section } from '../../support/repository/manual.js'
import { establishedPostgres } from '../../support/servers/postgres.js'
import { until } from '../../support/waiting/until.js'

type Child = JsonChild<{ event: string; results?: string[] }>

const server = await establishedPostgres()
const url = `${server.url()}?locks=table`
const [leases, rival] = [await connect(url), await connect(url)]
const knex = createKnex({ client: 'pg', connection: server.url() })
after(async () => {
  await Promise.all([leases.close(), rival.close(), knex.destroy()])
  await server.end()
})
await server.sql(`${fenceMigration({ dialect: 'postgres' }).up.join(';')};
  CREATE TABLE accounts AS SELECT 7 AS id, 0 AS balance;
  CREATE TABLE invoices AS SELECT 0 AS total`)

function start(t: TestContext, program: URL, ...args: string[]): Child {
  const child: Child = new JsonChild(program, [url, ...args])
  t.after(() => child.kill())
  return child
}

const untilBlocked = (): Promise<void> =>
  until(
    'a statement waits for a row',
    async () => (await server.sql('SELECT 1 FROM pg_locks WHERE NOT granted')).length > 0,
  )

const withKnex = { knex, knexTransactions, postgresGuard }

describe('locks and transactions', () => {
  const code = example('guides/locks', 'Locks and transactions', 'js')

  test('the order in the guide loses none of 20 updates', async () => {
    await server.sql('UPDATE accounts SET balance = 0')
    const add = (_: unknown, n: number) => runExample(code, { ...withKnex, leases: n % 2 ? leases : rival })
    await Promise.all(Array.from({ length: 20 }, add))
    assert.deepEqual(await server.sql('SELECT balance FROM accounts'), ['20'])
  })

  test('control: inside an open transaction and without its guard, the same code loses an update', async () => {
    const unfenced = edited(edited(code, /const guard.*/, ''), /guard\.write\(lease, /, 'knex.transaction(')
    await server.sql('UPDATE accounts SET balance = 0')
    const outer = await knex.transaction()
    await runExample(unfenced, { knex: outer, leases })
    await Promise.all([runExample(unfenced, { knex, leases: rival }), untilBlocked().finally(() => outer.commit())])
    assert.deepEqual(await server.sql('SELECT balance FROM accounts'), ['1'])
  })
})

test('a one-off migration runs once, however many replicas and deploys run it', async () => {
  await server.sql('CREATE TABLE backfills (id integer)')
  const code = example('guides/orms', 'Migrations at startup', 'ts', 1)
  const guard = postgresGuard(knexTransactions(knex))
  const backfillTotals = (tx) => tx('backfills').insert({ id: 1 })
  const deploy = (replica) => runExample(code, { leases: replica, guard, backfillTotals })
  await Promise.all([leases, rival, leases].map(deploy))
  assert.deepEqual(await server.sql('SELECT id FROM backfills'), ['1'])
})

describe('a holder that is stopped after checkFence()', () => {
  const program = new URL('../../support/children/pauses-after-check.js', import.meta.url)
  const onPage = example('reference/fencing', '`checkFence()`', 'ts')
  const code = `const pool = new pg.Pool({ connectionString: '${server.url()}' }).on('error', () => {})
    ${CLIENT_LISTENER}
    async function bill(lease) {
      const tx = await pool.connect()
      try {
        await tx.query('BEGIN')
        await tx.query("${IDLE_TIMEOUT}")
        ${edited(onPage, /\/\/ Read and write.*/, "await tx.query('UPDATE invoices SET total = total + 5')")}
        await tx.query('COMMIT')
      } catch (error) {
        await tx.query('ROLLBACK').catch(() => {})
        throw error
      } finally {
        tx.release()
      }
    }`
  /** The timeout equals the stopped holder's TTL. */
  const shortened = edited(code, /'10s'/, "'2s'")
  const withoutTimeout = edited(code, /.*SET LOCAL.*/, '')

  async function stopHolder(t: TestContext, itsCode: string) {
    await server.sql('UPDATE invoices SET total = 0')
    const holder = start(t, program, t.name, itsCode)
    await holder.waitFor('checked')
    const [bill, pool] = await runExample<[(lease: Lease) => Promise<void>, pg.Pool]>(
      code,
      { pg, checkFence },
      '[bill, pool]',
    )
    t.after(() => pool.end())
    return { holder, successor: leases.run(t.name, bill) }
  }

  test('does not block its successor, and carries on when it resumes', { timeout: 120_000 }, async (t) => {
    const { holder, successor } = await stopHolder(t, shortened)
    await successor
    assert.deepEqual(await server.sql('SELECT total FROM invoices'), ['5'])
    holder.resume()
    await holder.waitFor('rejected')
    await holder.waitFor('billed')
    assert.deepEqual(await server.sql('SELECT total FROM invoices'), ['10'])
  })

  test('rolls back when it resumes, even without the timeout', async (t) => {
    const { holder, successor } = await stopHolder(t, withoutTimeout)
    await untilBlocked()
    holder.resume()
    await successor
    await holder.waitFor('billed')
    assert.deepEqual(await server.sql('SELECT total FROM invoices'), ['10'])
  })

  test('control: blocks its successor without the timeout, and commits without assertHeld()', async (t) => {
    const { holder, successor } = await stopHolder(t, edited(withoutTimeout, /.*assertHeld.*/, ''))
    await untilBlocked()
    holder.resume()
    await successor
    await holder.waitFor('billed')
    // The stopped transaction has committed too, so it kept its row lock throughout.
    assert.deepEqual(await server.sql('SELECT total FROM invoices'), ['15'])
  })

  test("control: crashes without the listener on the pool's clients", async (t) => {
    const { holder, successor } = await stopHolder(t, edited(shortened, /pool\.on\('connect'.*/, ''))
    await successor
    holder.resume()
    await assert.rejects(holder.waitFor('billed'), /Unhandled 'error' event/)
  })
})

describe('the recipe that refreshes a token', () => {
  const program = new URL('../../support/children/refreshes-token.js', import.meta.url)

  async function getTokens(...children: Child[]): Promise<string[]> {
    for (const child of children) child.process.stdin.write('\n')
    const events = await Promise.all(children.map((child) => child.waitFor('done', child.events.length)))
    return events.flatMap(({ results }) => results)
  }

  /** Starts the processes, and a provider that replies only when the test tells it to. */
  async function startReplicas(t: TestContext, length: number) {
    let saved = 'expired'
    const calls: { caller: Child; reply(token: string): void }[] = []
    const service = createServer((request, response) => {
      const [, action, value] = request.url.split('/')
      if (action === 'save') saved = value
      if (action !== 'refresh') return void response.end(saved)
      const caller = replicas.find((replica) => replica.process.pid === Number(value))
      calls.push({ caller, reply: (token) => response.end(token) })
    })
    await once(service.listen(0, '127.0.0.1'), 'listening')
    t.after(() => void service.close())
    const address = `http://127.0.0.1:${(service.address() as AddressInfo).port}`
    const namespace = crypto.randomUUID()
    const replicas = Array.from({ length }, () => start(t, program, namespace, address))
    /** Waits until every process has found the token expired, and the provider has this call. */
    async function call(index: number) {
      for (const replica of replicas) await replica.waitFor('locking')
      await until('the provider is called', async () => calls.length > index)
      return calls[index]
    }
    return { replicas, namespace, calls, call }
  }

  test('calls the provider once for 300 callers in three processes', async (t) => {
    const { replicas, calls, call } = await startReplicas(t, 3)
    const tokens = getTokens(...replicas)
    const { reply } = await call(0)
    reply('new')
    assert.deepEqual(await tokens, Array(300).fill('new'))
    assert.deepEqual(await getTokens(...replicas), Array(300).fill('new'))
    assert.equal(calls.length, 1)
    for (const { events } of replicas) assert.equal(events.filter(({ event }) => event === 'locking').length, 1)
  })

  test("lets another process take over if the provider's caller is killed", async (t) => {
    const { replicas, calls, call } = await startReplicas(t, 3)
    const tokens = Promise.all(replicas.map((replica) => getTokens(replica).catch(() => [])))
    await (await call(0)).caller.kill()
    const { reply } = await call(1)
    reply('second')
    assert.deepEqual((await tokens).flat(), Array(200).fill('second'))
    assert.equal(calls.length, 2)
  })

  test('saves a reply that arrives after the lease is lost', async (t) => {
    const { replicas, namespace, calls, call } = await startReplicas(t, 1)
    const tokens = getTokens(...replicas)
    const { caller, reply } = await call(0)
    await using operator = await connect(url, { namespace })
    await operator.revoke('token')
    await caller.waitFor('aborted')
    reply('late')
    assert.deepEqual(await tokens, Array(100).fill('LeaseLostError'))
    assert.deepEqual(await getTokens(caller), Array(100).fill('late'))
    assert.equal(calls.length, 1)
  })
})

describe('the recipe for webhooks', () => {
  const onPage = example('guides/one-key-per-entity', 'Handling each webhook once', 'ts')

  async function deliver(code: string, ids: unknown[]) {
    const [handled, answers] = [[], []]
    for (const id of ids) {
      const scope = { leases, event: { id }, handle: () => handled.push(id), console: { log() {} } }
      answers.push(await runExample(code, scope, 'status').catch(({ message }) => message))
    }
    return { handled, answers }
  }

  test('handles each event once, and rejects those without an ID', async () => {
    assert.deepEqual(await deliver(onPage, ['a', 'a', 7, undefined, null, '']), {
      handled: ['a', 7],
      answers: [200, 200, 200, ...Array(3).fill('the event has no ID')],
    })
  })

  test('control: without its check, it drops events and answers 200', async () => {
    const unchecked = edited(onPage, /^if .*/, '')
    assert.deepEqual(await deliver(unchecked, [undefined, undefined]), { handled: [undefined], answers: [200, 200] })
  })
})

test("with either of the manual's grants, a backup role can dump holdfast's schema", async () => {
  await leases.once('backup', { slot: 'a' }, () => {})
  const dump = () => promisify(execFile)(server.program('pg_dump'), [server.url('backup', 'postgres')])
  const page = ['stores/postgres', 'Tables and permissions'] as const
  for (const grant of [example(...page, 'sql'), section(...page).match(/`(GRANT .*?)`/)[1]]) {
    await server.sql('CREATE USER backup; GRANT SELECT ON ALL TABLES IN SCHEMA public TO backup')
    await assert.rejects(dump(), /permission denied for schema holdfast/)
    await server.sql(`${grant}; CREATE TABLE holdfast.created_later ()`)
    assert.match((await dump()).stdout, /COPY holdfast\.lease_records/)
    await server.sql('DROP TABLE holdfast.created_later; DROP OWNED BY backup; DROP USER backup')
  }
})
