/** The buttons and the notice of a grace period, on each kind of server. */
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { after, test } from 'node:test'
import { connect } from '../../../src/connect/index.js'
import { fetchDashboard } from '../../../src/dashboard/index.js'
import { schedule } from '../../../src/jobs/schedule/index.js'
import { cliFixture } from '../../support/cli/fixture.js'
import { PLANNED, RARELY } from '../../support/dashboard/incidents.js'
import { establishedPostgres, postgresServer } from '../../support/servers/postgres.js'
import { redisServer } from '../../support/servers/redis.js'
import { until } from '../../support/waiting/until.js'

const cli = cliFixture()
const [postgres, ...members] = await Promise.all([establishedPostgres(), redisServer(), redisServer(), redisServer()])
after(() => Promise.all([postgres, ...members].map((server) => server.end())))
const open = (url, options = {}) => connect(url, { ttlMs: 30_000, onWarning() {}, ...options })

function mount(leases) {
  const handler = fetchDashboard(leases, { canRead: 'checked-by-server', authorize: () => 'ada', refreshMs: 100 })
  const send = (query: string, method = 'GET') =>
    handler(new Request(`http://localhost/${query}`, { method, headers: { origin: 'http://localhost' } }))
  const shows = async (query: string, pattern: RegExp) => {
    let page = ''
    const isShown = async () => {
      page = await (await send(query)).text()
      return pattern.test(page)
    }
    await until(`the page matches ${pattern}`, isShown, 60_000)
    return page
  }
  return { send, shows }
}

const STORES = {
  PostgreSQL: `${postgres.url()}?locks=table`,
  'a quorum': members.map((server) => `${server.url()}?trust-restart=yes`),
}

for (const [name, url] of Object.entries(STORES))
  test(`${name}: each button acts once if two replicas get its confirmation together, and again later`, async () => {
    await using app = await open(url)
    await using other = await open(url)
    const replicas = [mount(app), mount(other)]
    let [runs, work] = [0, (_lease): unknown => assert.fail()]
    schedule(app, 'report', RARELY, (lease) => ++runs && work(lease))
    const reaches = (state: string) =>
      until(state, async () => {
        const job = await app.history('report')
        return job?.state === state && !job.triggers
      })
    const confirm = async (query: string, state: string) => {
      const page = await replicas[0].shows(`?job=report&confirm=${query}`, /method="post"/)
      const target = /method="post"[^>]* action="([^"]+)"/.exec(page)[1].replaceAll('&#38;', '&')
      for (const _ of ['together', 'later']) {
        for (const reply of await Promise.all(replicas.map(({ send }) => send(target, 'POST'))))
          assert.equal(reply.status, 303, await reply.text())
        await reaches(state)
      }
    }
    await reaches('new')
    await app.triggerJob('report', { plannedAt: PLANNED, waitMs: 60_000 })
    work = () => {}
    await confirm(`rerun&planned-at=${PLANNED.toJSON()}`, 'ok')
    await confirm('trigger', 'ok')
    await confirm('pause&reason=upgrade', 'paused')
    assert.equal((await replicas[1].send('?job=report&action=pause&reason=other', 'POST')).status, 409)
    assert.equal((await app.history('report')).pause.reason, 'upgrade')
    await confirm('resume', 'ok')
    {
      await using _blocker = await app.acquire('report')
      await app.triggerJob('report')
      await confirm('withdraw', 'ok')
    }
    assert.equal(runs, 3)
    work = ({ signal }) => once(signal, 'abort').then(() => signal.throwIfAborted())
    await app.triggerJob('report')
    await reaches('running')
    await confirm('stop', 'failed')
    assert.deepEqual([runs, (await app.history('report')).runs[0].stoppedBy], [4, 'ada'])
  })

test('holdfast dashboard shows the grace period after a restart of Redis', async (t) => {
  const server = await redisServer()
  const running = cli.start(['dashboard', '--listen', '0', '--interval', '100ms', '--store', server.url()])
  t.after(() => Promise.resolve(running.process.kill() && running.exited).finally(() => server.end()))
  const [origin] = await running.waitForOutput(/http:\/\/127\.0\.0\.1:\d+(?=\/)/)
  const shows = (pattern: RegExp) =>
    until(`the page matches ${pattern}`, async () => pattern.test(await (await fetch(origin)).text()), 60_000)
  await server.kill()
  await shows(/The store cannot be read/)
  await server.start()
  await shows(/The store has a problem.*not ready for another.*grace.period/s)
})

test('the notice of a grace period ends with it, on Redis, a quorum and session locks', async (t) => {
  const database = await postgresServer()
  const servers = await Promise.all([1, 2, 3].map(() => redisServer()))
  t.after(() => Promise.all([database, ...servers].map((server) => server.end())))
  const urls = servers.map((server) => `${server.url()}?max-ttl=10s`)
  const watch = async (url) => {
    await using leases = await open(url, { ttlMs: 10_000 })
    const { shows } = mount(leases)
    await shows('?view=leases', /not ready for another/)
    await shows('?view=leases', /No key is held/)
  }
  await Promise.all([urls[0], urls, `${database.url()}?locks=session&max-ttl=12s`].map(watch))
})
