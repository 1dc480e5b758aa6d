/** Histories that have the failed items of a batch, on real servers that the previous release also writes to. */
import assert from 'node:assert/strict'
import { DatabaseSync } from 'node:sqlite'
import { after, describe, test } from 'node:test'
import { volatileServers } from '../support/redis/quorum.js'
import { postgresServer } from '../support/servers/postgres.js'
import { redisServer } from '../support/servers/redis.js'
import { until } from '../support/waiting/until.js'
import { current, previous } from './versions.js'

const [redis, postgres, members] = await Promise.all([redisServer(), postgresServer(), volatileServers(3)])
after(() => Promise.all([redis, postgres, ...members].map((each) => each.end())))

const redisUrl = ({ port }) => `redis://127.0.0.1:${port}?trust-restart=yes`
const STORES = {
  Redis: redisUrl(redis),
  PostgreSQL: `postgres://postgres@127.0.0.1:${postgres.port}/postgres?trust-restart=yes`,
  'a quorum': members.map(redisUrl),
}
const OPTIONS = { cron: '30 2 29 2 *', timeZone: 'UTC', idlePollMs: 1_000, recordErrors: true, onError() {} }
const WAIT = { waitMs: 60_000 }

describe(`${previous.name} opens and keeps the failed items and the mark`, { concurrency: true }, () => {
  for (const [name, url] of Object.entries(STORES))
    test(`on ${name}`, async (t) => {
      const warnings = []
      const open = async (version) => {
        const { connect } = await version.load('./connect')
        const leases = await connect(url, { ttlMs: 30_000, onWarning: ({ message }) => warnings.push(message) })
        t.after(() => leases.close())
        const { schedule } = await version.load('./cron')
        return { leases, schedule: (work) => schedule(leases, 'billing', OPTIONS, work) }
      }
      const [own, old] = [await open(current), await open(previous)]
      const guard = (await current.load('./fencing')).sqliteGuard(new DatabaseSync(':memory:'))
      const items = Array.from({ length: 1_800 }, (_, id) => id)
      const job = own.schedule((lease, run) =>
        guard.each(lease, run, items, { step: (id) => `顧客番号-${id}` }, (id, commit) =>
          id % 3 ? Promise.reject(new Error(`${'失敗'.repeat((id % 40) + 1)} ${id}`)) : commit(),
        ),
      )
      await until('the job is registered', async () => !!(await old.leases.history('billing')))
      const { plannedAt, run } = await own.leases.triggerJob('billing', WAIT)
      assert.deepEqual([run.committed, run.failedSteps.reduce((sum, { count }) => sum + count, 0)], [true, 1_000])
      await job.stop()

      // The previous release fills the history, writes the archive, and fails to finish the batch.
      let isFixed = false
      old.schedule(() => assert.ok(isFixed))
      await old.leases.pauseJob('billing')
      await old.leases.resumeJob('billing')
      for (let day = 1; day <= 7; day++) await old.leases.once('billing', { slot: `by hand ${day}`, ...WAIT }, () => {})
      assert.equal((await old.leases.triggerJob('billing', { plannedAt, ...WAIT })).outcome, 'failed')
      const read = ({ leases }) => leases.history('billing', { details: true })
      const [mine, theirs] = [await read(own), await read(old)]
      assert.deepEqual([mine.runs.length, theirs.runs.length, theirs.detailsError], [9, 9, undefined])
      assert.deepEqual(mine.runs.at(-1), run)

      const { fetchDashboard } = await current.load('./dashboard')
      const handler = fetchDashboard(own.leases, { canRead: () => true, refreshMs: 100 })
      const shows = (pattern) =>
        until(String(pattern), async () =>
          pattern.test(await (await handler(new Request('http://localhost/?job=billing'))).text()),
        )
      await shows(/is unfinished/)
      isFixed = true
      assert.equal((await old.leases.triggerJob('billing', { plannedAt, ...WAIT })).outcome, 'succeeded')
      await shows(/^(?!.*(?:is unfinished|Failed items)).*resolved by a rerun/is)
      assert.doesNotMatch(warnings.join(), /damaged|cannot read/)
    })
})
