/** `each()` and `join()` 60 ms from the server, on a pool that the application keeps busy, and without a server. */
import assert from 'node:assert/strict'
import { describe, test } from 'node:test'
import { mysqlGuard, postgresGuard } from '../../../src/fencing/index.js'
import { watchWarnings } from '../../support/fencing/warnings.js'
import { relay } from '../../support/network/relay.js'
import { mysqlWithAccounts, postgresWithAccounts } from '../../support/orms/databases.js'
import { CLIENTS, plainTransaction } from '../../support/orms/guarded.js'

const databases = await Promise.all([postgresWithAccounts('PostgreSQL'), mysqlWithAccounts('mariadb')])
const run = { plannedAt: new Date() }
const options = { step: (id) => id, concurrency: 16 }
let accounts = 0

async function setUp(t, { dialect, url, sql }, name: string, count: number) {
  const ids = Array.from({ length: count }, () => ++accounts)
  await sql(`INSERT INTO accounts VALUES ${ids.map((id) => `(${id}, 0)`)}`)
  const delayed = (chunk, socket) => void setTimeout(() => socket.write(chunk), 30)
  const proxy = await relay(Number(new URL(url).port), delayed, delayed)
  const client = await CLIENTS[name](Object.assign(new URL(url), { port: proxy.port }).href)
  // A pool that has been cut off can fail to end.
  t.after(() => Promise.allSettled([client.close()]).then(proxy.close))
  return {
    ids,
    proxy,
    client,
    guard: (dialect === 'postgres' ? postgresGuard : mysqlGuard)(client.source),
    lease: { key: `batch ${ids[0]}`, fence: 1n },
    balances: () => sql(`SELECT balance FROM accounts WHERE id IN (${ids})`),
  }
}

for (const database of databases)
  for (const name of ['the driver', 'Drizzle'])
    describe(`${name} on ${database.title}`, () => {
      test("every item and every joined request commits once, beside the application's transactions", async (t) => {
        const warnings = watchWarnings(t)
        const { ids, client, guard, lease, balances } = await setUp(t, database, name, 30)
        const [own] = (await setUp(t, database, name, 1)).ids
        await guard.advance(lease)
        let [isRunning, requests] = [true, 0]
        async function serve(key: string) {
          do {
            const id = `request ${++requests}`
            const add = (tx) => client.add(tx, own)
            await plainTransaction(name, client, (tx) => guard.join(tx).once({ key, fence: 1n }, id, add))
          } while (isRunning)
        }
        const batch = guard
          .each(lease, run, ids, options, (id, commit) => commit((tx) => client.add(tx, id)))
          .finally(() => {
            isRunning = false
          })
        const [result] = await Promise.all([batch, ...[1, 2, 3].map((user) => serve(`${lease.key} user ${user}`))])
        assert.deepEqual([result, warnings], [{ done: 30, skipped: 0 }, []])
        assert.deepEqual(await balances(), Array(30).fill('1'))
        assert.deepEqual(await database.sql(`SELECT balance FROM accounts WHERE id = ${own}`), [`${requests}`])
      })

      test('each() rejects, and stops calling its function, if the server is gone for good', async (t) => {
        const { ids, proxy, client, guard, lease } = await setUp(t, database, name, 200)
        let calls = 0
        const work = (id, commit) => {
          if (++calls === 20) proxy.close()
          return commit((tx) => client.add(tx, id))
        }
        await assert.rejects(guard.each(lease, run, ids, options, work), (error) => error.code !== 'ERR_STEPS_FAILED')
        assert.ok(calls <= 20 + 2 * options.concurrency, `${calls} calls`)
      })
    })
