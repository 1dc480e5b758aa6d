/** Jobs that use real database clients: the queries that they return, and their calls during a drain. */
import assert from 'node:assert/strict'
import { after, test } from 'node:test'
import Knex from 'knex'
import { createLeases } from '../../../src/index.js'
import { memoryStore } from '../../../src/stores/memory.js'
import { postgresJs, prismaClient } from '../../support/host/sql-clients.js'
import { postgresServer } from '../../support/servers/postgres.js'

const server = await postgresServer()
const knex = Knex({ client: 'pg', connection: server.url() })
const [sql, prisma] = [postgresJs(server.url()), prismaClient(server.url())]
after(async () => {
  await Promise.all([knex.destroy(), sql.end(), prisma.$disconnect()])
  await server.end()
})
await knex.raw('create table payments (job text)')

const open = () => createLeases(memoryStore(), { ttlMs: 600_000 })
const insert = (job) => `insert into payments values ('${job}') returning job`
const rows = async (job) => (await knex('payments').where({ job })).length

const CLIENTS = {
  Knex: { query: (text) => knex.raw(text), transaction: (work) => knex.transaction(work) },
  Prisma: { query: (text) => prisma.$queryRawUnsafe(text), transaction: (work) => prisma.$transaction(work) },
  'postgres.js': { query: (text) => sql.unsafe(text), transaction: (work) => sql.begin(work), isPromise: true },
}

for (const [name, { query, transaction, isPromise }] of Object.entries(CLIENTS)) {
  test(`${name}: a job that returns queries repeats none, and succeeds only if they have run`, async () => {
    await using leases = open()
    for (const awaits of [true, false]) {
      const job = `${name} ${awaits}`
      const run = leases.once(job, { slot: 'a' }, async () => {
        const queries = [query(insert(job)), query(insert(job))]
        if (awaits) await Promise.all(queries)
        return queries
      })
      await (isPromise ? run : assert.rejects(run, /TypeError.*query builder.*Promise\.all/))
      assert.equal(await rows(job), awaits || isPromise ? 2 : 0)
    }
  })

  test(`${name}: a query that a lock returns runs once when its caller awaits it`, async () => {
    await using leases = open()
    await Promise.all(await leases.run('k', () => [query(insert(name))]))
    assert.equal(await rows(name), 1)
  })

  test(`${name}: a job takes a key in a transaction during a drain, and other code cannot`, async () => {
    await using leases = open()
    const lockInTransaction = () => transaction(async () => await leases.run('customer', () => 'ran'))
    const [started, refused] = [Promise.withResolvers(), Promise.withResolvers()]
    // The job uses a connection that other code has opened.
    await lockInTransaction()
    const job = leases.once('job', { slot: 'a' }, async () => {
      started.resolve()
      await refused.promise
      return await lockInTransaction()
    })
    await started.promise
    const closed = leases.close({ drainMs: 600_000 })
    await assert.rejects(lockInTransaction().finally(refused.resolve), { code: 'ERR_LEASE_CLOSED' })
    assert.equal((await job).value, 'ran')
    await closed
  })
}
