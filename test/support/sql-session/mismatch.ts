/** Clients of one SQL database that disagree on `locks`. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { fetchDashboard } from '../../../src/dashboard/index.js'
import { createLeases, type Store } from '../../../src/index.js'
import { OPERATOR_API } from '../../../src/jobs/operator-api.js'
import { stageCrash, stageRun } from '../dashboard/incidents.js'
import { until } from '../waiting/until.js'

const call = { signal: new AbortController().signal }

export function client(store: Store, namespace = 'default') {
  const warnings: string[] = []
  const onWarning = ({ code, message }) => void (code === 'HOLDFAST_CONFIG_MISMATCH' && warnings.push(message))
  const leases = createLeases(store, { namespace, onWarning, ttlMs: 30_000, callTimeoutMs: 10_000 })
  return {
    leases,
    /** Holds a key until the client is closed. */
    async hold(key: string) {
      const lease = await leases.acquire(key)
      lease.signal.addEventListener('abort', () => void lease.release())
      return lease
    },
    /** Closes the client, which completes its search. */
    warnings: () => leases.close().then(() => warnings.join('\n')),
  }
}

/** The warnings of a short-lived process that takes one lease. */
export async function warningsOf(store: Store, key: string, namespace?: string): Promise<string> {
  const { leases, warnings } = client(store, namespace)
  assert.equal(await leases.run(key, () => 'ran'), 'ran')
  return warnings()
}

export async function findingsOf(store: Store, namespace?: string): Promise<string> {
  const { findings } = await store.probe({ ...call, namespace }).finally(() => store.close())
  return findings
    .flatMap(({ level, message }) => (level === 'warning' && /other clients/.test(message) ? message : []))
    .join()
}

export function mismatchTests(session: () => Store, table: () => Store) {
  test('session clients warn of a live table lease in their namespace, and of nothing else', async () => {
    const holder = client(table(), 'billing')
    const lease = await holder.hold('report')
    const expected = /namespace "billing" in the table holdfast.leases\. .*two holders/
    assert.match(await warningsOf(session(), 'other', 'billing'), expected)
    assert.match(await findingsOf(session()), expected)
    const operator = client(session(), 'billing')
    assert.equal(await operator.leases.inspect('report'), null)
    assert.match(await operator.warnings(), expected)
    assert.equal(await warningsOf(session(), 'report', 'shop'), '')
    assert.equal(await findingsOf(session(), 'shop'), '')
    await lease.release()
    assert.equal(await warningsOf(session(), 'report', 'billing'), '')
    await holder.warnings()
  })

  test("a table client's dashboard doubts only the jobs whose own session lock is held", async () => {
    const [app, rival, stranger] = [client(table(), 'jobs'), client(session(), 'jobs'), client(session(), 'other')]
    await stranger.hold('crashed')
    {
      await using crashed = await stageCrash(app.leases, 'crashed')
      const show = async (query = '') => {
        let page: string
        await until('the page is complete', async () => {
          const handler = fetchDashboard(app.leases, { canRead: 'checked-by-server', authorize: () => 'ada' })
          const startedAt = performance.now()
          const response = await handler(new Request(`http://localhost/?${query}`))
          page = await response.text()
          // After 1.5 s, a page is sent without the answer about other clients' locks.
          return response.ok && performance.now() - startedAt < 1_400
        })
        return { banner: page.includes('store has a problem'), rerun: page.includes('planned-at') }
      }
      assert.equal((await show()).banner, false)
      assert.deepEqual(await show('job=crashed'), { banner: false, rerun: true })

      await using hidden = await stageRun(rival.leases, 'hidden')
      // The store forgets the keys that it has used.
      for (let index = 0; index < 40; index++) await app.leases.inspect(`key ${index}`)
      await until('the list has a banner', async () => (await show()).banner)
      assert.deepEqual(await show('job=hidden'), { banner: true, rerun: false })
      assert.deepEqual(await show('job=crashed'), { banner: false, rerun: true })
      const { rerun } = app.leases[OPERATOR_API]
      assert.equal(await rerun('hidden', hidden.plannedAt, 'ada'), 'unverified')
      assert.equal(await rerun('crashed', crashed.plannedAt, 'ada'), undefined)
    }
    for (const each of [app, rival, stranger]) await each.warnings()
  })

  test('table clients warn of live sessions, but not after a migration', async () => {
    const [holder, peer] = [client(session()), client(session())]
    await holder.hold('report')
    await peer.hold('peer')
    assert.equal(await peer.warnings(), '')
    const expected = /other clients use (advisory|named) locks.*two holders/
    assert.match(await warningsOf(table(), 'report'), expected)
    assert.match(await findingsOf(table()), expected)
    await holder.warnings()
    await until('the server has ended the sessions', async () => (await findingsOf(table())) === '')
    const migrated = client(table())
    await migrated.hold('peer')
    assert.equal(await warningsOf(table(), 'report'), '')
    assert.equal(await migrated.warnings(), '')
  })
}
