/** Uses the dashboard in Chromium, mounted in applications. */
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { request as forward } from 'node:http'
import { createRequire } from 'node:module'
import { join } from 'node:path'
import { after, test } from 'node:test'
import { build } from 'esbuild'
import express from 'express'
import fastify from 'fastify'
import { Hono } from 'hono'
import { connect } from '../../../src/connect/index.js'
import { nodeDashboard } from '../../../src/dashboard/index.js'
import { schedule } from '../../../src/jobs/schedule/index.js'
import { CliFixture } from '../../support/cli/fixture.js'
import {
  assertIncidentsAnswered,
  RARELY,
  settled,
  stageCrash,
  stageIncidents,
  stageRun,
} from '../../support/dashboard/incidents.js'
import { photograph, serve } from '../../support/dashboard/pages.js'
import { dailyAt, shiftedEnvironment } from '../../support/dashboard/shifted.js'
import { launchBrowser } from '../../support/host/browser.js'
import { ROOT } from '../../support/host/packaging.js'
import { slowTest } from '../../support/host/sample.js'
import { establishedPostgres } from '../../support/servers/postgres.js'
import { redisServer } from '../../support/servers/redis.js'
import { allowBothKinds } from '../../support/sql-session/both-kinds.js'
import { until } from '../../support/waiting/until.js'

const cli = new CliFixture()
const { store, admin, end } = await stageIncidents()
const browser = await launchBrowser()
after(() => Promise.all([browser.close(), end()]).finally(() => cli.end()))

async function open(t, url?: string, options = {}) {
  const page = await browser.newPage(options)
  t.after(() => page.close())
  if (url) await page.goto(url).then(() => settled(page))
  return page
}

async function confirm(page, button: string) {
  for (const name of [button, 'Confirm']) await page.click(`button:text-is("${name}")`)
  await settled(page)
}

/** The page fits a phone, and its buttons are high enough for a finger. */
async function assertFits(page) {
  const layout = await page.evaluate(() => {
    const buttons = [...document.querySelectorAll('button, .button')].filter((each) => each.checkVisibility())
    return [document.documentElement.scrollWidth, ...new Set(buttons.map((each) => each.offsetHeight))]
  })
  assert.deepEqual(layout, [360, 44])
}

const MOUNTS = {
  async 'Express, behind body parsers and a proxy that changes the path and host'(t) {
    const app = express().use(express.urlencoded(), express.text(), express.json())
    const login = (request, _, next) => next(void Object.assign(request, { user: 'ada' }))
    const inner = await serve(
      t,
      app.use(
        '/admin/jobs',
        login,
        nodeDashboard(admin, { canRead: 'checked-by-server', authorize: ({ user }) => user }),
      ),
    )
    const outer = await serve(t, (request, response) => {
      // Browsers omit Sec-Fetch-Site over plain HTTP, except to loopback.
      const { host, 'sec-fetch-site': _, ...rest } = request.headers
      const options = { method: request.method, headers: { ...rest, 'x-forwarded-host': host } }
      const relay = (reply) => reply.pipe(response.writeHead(reply.statusCode, reply.headers))
      request.pipe(forward(inner + request.url.replace('/ops', '/admin'), options, relay).on('error', () => {}))
    })
    return `${outer}/ops/jobs/`
  },
  async Fastify(t) {
    const app = fastify({ forceCloseConnections: true }).decorateRequest('user', 'ada')
    t.after(() => app.close())
    const dashboard = nodeDashboard(admin, { canRead: 'checked-by-server', authorize: ({ user }) => user })
    app.all('/admin/jobs', (request, reply) => dashboard(request, reply.hijack().raw))
    return `${await app.listen({ host: '127.0.0.1', port: 0 })}/admin/jobs`
  },
  async 'Hono, from a minified bundle'(t) {
    const outfile = join(cli.directory, 'bundle.cjs')
    const entryPoints = [join(ROOT, 'dist/src/dashboard/index.js')]
    await build({ entryPoints, outfile, bundle: true, minify: true, platform: 'node' })
    const dashboard = createRequire(outfile)(outfile).fetchDashboard(admin, {
      canRead: 'checked-by-server',
      authorize: async () => 'ada',
    })
    const app = new Hono().all('/admin/jobs', (context) => dashboard(context.req.raw))
    const origin = await serve(t, async ({ url, method, headers }, response) => {
      const reply = await app.fetch(new Request(origin + url, { method, headers }))
      response.writeHead(reply.status, Object.fromEntries(reply.headers)).end(await reply.text())
    })
    return `${origin}/admin/jobs`
  },
}

for (const [name, mount] of Object.entries(MOUNTS))
  test(`${name}: answers the five incidents, and pauses and resumes a job`, async (t) => {
    const [page, url] = [await open(t), await mount(t)]
    await assertIncidentsAnswered(page, url)
    await page.goto(`${url}?job=index`)
    await page.fill('[name=reason]', 'a & b=c ü')
    await confirm(page, 'Pause')
    assert.match(await page.textContent('main'), /Paused by ada .*\(a & b=c ü\)/)
    await confirm(page, 'Resume')
    assert.equal((await admin.history('index')).state, 'ok')
  })

test('a run that a deploy interrupts is explained by the shutdown', async (t) => {
  const options = { namespace: 'deploy', onWarning() {} }
  await using viewer = await connect(store, options)
  await using replica = await connect(store, options)
  let isRunning = false
  schedule(replica, 'backup', RARELY, ({ signal }) => {
    isRunning = true
    return once(signal, 'abort')
  })
  await until('it is registered', async () => !!(await viewer.history('backup')))
  await viewer.triggerJob('backup', { plannedAt: new Date('2026-01-05T01:30Z') })
  await until('it runs', async () => isRunning, 60_000)
  await replica.close({ drainMs: 10 })
  const url = await serve(t, nodeDashboard(viewer, { canRead: 'checked-by-server' }))
  for (const query of ['', '?job=backup']) {
    const text = await (await open(t, `${url}/${query}`)).textContent('main')
    assert.match(text, /interrupted because its process shut down.*raise drainMs/)
    assert.doesNotMatch(text, /ERR_LEASE_LOST/)
  }
})

test('another origin can neither post to the page nor frame it', async (t) => {
  const url = await serve(t, nodeDashboard(admin, { canRead: 'checked-by-server', authorize: () => 'ada' }))
  const form = `<form method=post action="${url}/?job=index&action=pause"><button>Go</button></form>`
  const other = await serve(t, (_, response) => response.end(`<!doctype html>${form}<iframe src="${url}"></iframe>`))
  const page = await open(t, other)
  assert.match(page.frames()[1].url(), /^chrome-error:/)
  await page.click('button')
  assert.match(await page.textContent('main'), /did not come from this page/)
  assert.equal((await admin.history('index')).pause, undefined)
})

test('a phone without scripts stops a hung run, and controls a job with an awkward key', async (t) => {
  const url = await serve(t, nodeDashboard(admin, { canRead: 'checked-by-server', authorize: () => 'ada' }))
  const key = `"><img src=x>\n%41+&#${'x'.repeat(200)}`
  await admin.once(key, { slot: 'only' }, () => {})
  const page = await open(t, url, { viewport: { width: 360, height: 700 }, javaScriptEnabled: false })
  await assertFits(page)
  await page.click('a:has-text("<img")')
  await confirm(page, 'Pause')
  await assertFits(page)
  assert.equal((await admin.history(key)).state, 'paused')
  await page.goto(`${url}?job=export`)
  await confirm(page, 'Stop run')
  await until('the run has stopped', async () => (await admin.history('export')).runs[0].stoppedBy === 'ada')
  await confirm(page, 'Run now')
  await until('it runs again', async () => (await admin.history('export')).runs[0].trigger.by === 'ada')
})

test('an open page updates, keeps the keyboard focus, and shows when its server or store is gone', async (t) => {
  await using leases = await connect(store)
  const dashboard = nodeDashboard(leases, { canRead: 'checked-by-server', refreshMs: 100, prefix: 'index' })
  let isUp = true
  const page = await open(t, await serve(t, (request, reply) => (isUp ? dashboard(request, reply) : reply.destroy())))
  const focused = () => page.evaluate(() => document.activeElement.textContent)
  for (let presses = 0; presses < 20 && (await focused()) !== 'index'; presses++) await page.keyboard.press('Tab')
  await admin.once('index-2', { slot: 'only' }, () => {})
  await page.waitForSelector('text=index-2')
  assert.equal(await focused(), 'index')
  isUp = false
  await page.waitForSelector('text=This page is not updating')
  assert.equal(await page.isVisible('text=since the store started'), false)
  isUp = true
  await page.waitForSelector('text=since the store started')
  await page.fill('[name=q]', 'typing')
  await leases.close()
  await page.waitForSelector('text=The store cannot be read')
  assert.equal(await page.inputValue('[name=q]:focus'), 'typing')
  assert.equal(await page.isVisible('text=since the store started'), false)
})

const HOUR = 3_600_000
const QUIET = { ttlMs: 30_000, onWarning() {} }

async function shows(page, pattern: RegExp) {
  let text = ''
  const isShown = async () => {
    await page.reload()
    // Unlike the text of the nodes, this leaves out what the styles hide.
    text = (await page.locator('main').allInnerTexts()).join()
    return pattern.test(text)
  }
  await until(`the page matches ${pattern}`, isShown).catch(() => assert.match(text, pattern))
  return text
}

/** Lets the daily job `invoices` fail on each of the last nights, and returns their times, newest first. */
async function failNights(namespace: string, count: number, retries = 0) {
  const { time, options } = dailyAt(-22 * HOUR)
  const nights = Array.from({ length: count }, (_, days) => new Date(+time - days * 24 * HOUR))
  const shift = { ms: +nights.at(-1) - HOUR - Date.now() }
  await using past = await connect(store, { ...QUIET, namespace, environment: shiftedEnvironment(shift) })
  for (const night of [undefined, ...nights.toReversed()]) {
    if (night) shift.ms = +night - Date.now()
    const job = schedule(past, 'invoices', { ...options, retries, recordErrors: true }, (_, run) => run.customer.id)
    await until(
      night ? 'it has failed' : 'it is registered',
      async () => {
        const status = await past.history('invoices', { details: true })
        const { stack, slot, attempt } = status?.lastFailure ?? {}
        return night ? !!stack && +slot === +night && attempt > retries : !!status
      },
      120_000,
    )
    await job.stop()
  }
  return { nights, options }
}

const shown = (time: Date) => `${time.toJSON().slice(0, 19).replace('T', ' ')} +0000`

const offeredOn = (page) => page.$$eval('td [name=planned-at]', (all) => all.map(({ value }) => new Date(value)))
const runIn = (namespace: string, ...args: string[]) => cli.run([...args, '--store', store, '--namespace', namespace])
const PHONE = { viewport: { width: 360, height: 700 } }

slowTest('each of three failed nights has a Rerun until it has succeeded, and "Run now" displaces none', async (t) => {
  const { nights, options } = await failNights('nights', 3)
  await using app = await connect(store, { ...QUIET, namespace: 'nights' })
  const ran: Date[] = []
  schedule(app, 'invoices', options, (_, { plannedAt }) => assert.ok(+plannedAt <= +nights[0] && ran.push(plannedAt)))
  const url = await serve(
    t,
    nodeDashboard(app, { canRead: 'checked-by-server', authorize: () => 'ada', refreshMs: 100 }),
  )
  const page = await open(t, `${url}?job=invoices`, PHONE)
  const history = async () => (await runIn('nights', 'history', 'invoices')).stdout
  const suggested = (text: string) => [...text.matchAll(/--planned-at (\S+)/g)].map(([, time]) => new Date(time))

  await confirm(page, 'Run now')
  await shows(page, /Failed on .*triggered by ada/)
  assert.equal(await page.textContent('button.primary'), `Rerun ${shown(nights[2])}`)
  assert.deepEqual(await offeredOn(page), nights)
  assert.deepEqual(suggested(await history()), nights.toReversed())
  await assertFits(page)

  await page.click('button.primary')
  const caution = await page.textContent('.notice:has(form)')
  for (const night of nights.slice(0, 2)) assert.ok(caution.includes(shown(night)), caution)
  await photograph(page, 'three-nights')
  await page.click('button:text-is("Confirm")')
  await shows(page, /invoices\s+Work undone.*2 planned times failed or were missed/s)
  await photograph(page, 'two-nights-left')
  assert.deepEqual(await offeredOn(page), nights.slice(0, 2))
  const text = await history()
  assert.match(text, /^state +ok$.*^undone +2 planned times/ms)
  assert.deepEqual(suggested(text), [nights[1], nights[0]])
  const check = await runIn('nights', 'jobs', '--check')
  assert.match(`${check.code} ${check.stdout}`, /^0 .*invoices: 2 planned times failed or were missed/s)
  const list = await open(t, url)
  await shows(list, /1 job needs attention.*2 planned times failed or were missed/s)
  await photograph(list, 'two-nights-list')

  await page.click(`td button[aria-label="Rerun ${shown(nights[0])}"]`)
  await page.click('button:text-is("Confirm")')
  await shows(page, /invoices\s+Work undone.*1 planned time failed.*(?:Succeeded.*){2}/s)
  assert.deepEqual([ran, await offeredOn(page)], [[nights[2], nights[0]], [nights[1]]])
})

/** Starts the daily job `invoices`, and returns its page. `ran` has the times that have succeeded. */
async function attend(t, namespace: string, options, work = (_lease): unknown => undefined) {
  const app = await connect(store, { ...QUIET, namespace })
  t.after(() => app.close())
  const ran: Date[] = []
  schedule(app, 'invoices', options, async (lease, { plannedAt }) => {
    await work(lease)
    ran.push(plannedAt)
  })
  const url = await serve(
    t,
    nodeDashboard(app, { canRead: 'checked-by-server', authorize: () => 'ada', refreshMs: 100 }),
  )
  return { app, ran, url, page: await open(t, `${url}?job=invoices`, PHONE) }
}

/** Presses the main button once for each time, which it must name. */
async function rerunInTurn({ app, page }, times: Date[]) {
  for (const time of times) {
    await shows(page, new RegExp(`Rerun ${shown(time).replace('+', '\\+')}`))
    await confirm(page, `Rerun ${shown(time)}`)
    const isDone = ({ slot, outcome }) => +slot === +time && outcome === 'succeeded'
    await until('it has succeeded', async () => (await app.history('invoices')).runs.some(isDone))
  }
}

/** Registers `invoices` before the first of the last nights, and returns their times, oldest first. */
async function registerBefore(namespace: string, count: number, afterwards = async (_leases): Promise<unknown> => 0) {
  const { time, options } = dailyAt(-22 * HOUR)
  const nights = Array.from({ length: count }, (_, index) => new Date(+time - (count - 1 - index) * 24 * HOUR))
  const environment = shiftedEnvironment({ ms: +nights[0] - HOUR - Date.now() })
  await using past = await connect(store, { ...QUIET, namespace, environment })
  const job = schedule(past, 'invoices', options, () => {})
  await until('it is registered', async () => !!(await past.history('invoices')))
  await job.stop()
  await afterwards(past)
  return { nights, options }
}

test('four nights whose retries overflow the list are all redone, and the page warns of its end', async (t) => {
  const { nights, options } = await failNights('overflow', 4, 2)
  const job = await attend(t, 'overflow', options)
  await shows(job.page, /4 planned times failed.*earlier times may be undone too/)
  await photograph(job.page, 'overflow')
  assert.match((await runIn('overflow', 'jobs')).stdout, /invoices: 4 planned .*earlier times may be undone too/)
  await rerunInTurn(job, nights.toReversed())
  await shows(job.page, /^(?!.*(?:Rerun|may be undone)).*invoices\s+Nothing has failed/s)
  assert.deepEqual(job.ran, nights.toReversed())
})

slowTest('each of four missed nights has a Rerun', async (t) => {
  const { nights, options } = await registerBefore('outage', 4)
  const job = await attend(t, 'outage', options)
  const { page } = job
  await shows(page, /Missed.*4 times/s)
  assert.deepEqual(await offeredOn(page), nights)
  await assertFits(page)
  await photograph(page, 'four-missed')
  const { stdout } = await runIn('outage', 'history', 'invoices')
  assert.deepEqual(
    stdout.match(/(?<=--planned-at )\S+/g),
    nights.map((night) => night.toJSON()),
  )
  await page.click(`td button[aria-label="Rerun ${shown(nights[1])}"]`)
  assert.match(await page.textContent('.notice:has(form)'), /only one of the 4 missed times/)
  await page.click('button:text-is("Confirm")')
  await shows(page, /invoices\s+Work undone.*3 planned times/s)
  const list = await open(t, job.url)
  await shows(list, /1 job needs attention.*3 planned times.*Work undone/s)
  await rerunInTurn(job, nights.toSpliced(1, 1))
  await shows(list, /since the store started/)
  assert.deepEqual(job.ran, [nights[1], ...nights.toSpliced(1, 1)])
})

test('resuming names the nights that the pause has dropped, and offers no Rerun', async (t) => {
  for (const namespace of ['resume-page', 'resume-cli']) {
    const { nights, options } = await registerBefore(namespace, 3, (past) => past.pauseJob('invoices'))
    const { app, page } = await attend(t, namespace, options)
    await app.triggerJob('invoices', { plannedAt: nights[1], waitMs: 30_000 })
    const dropped = `dropped by a pause, and will not run: ${shown(nights[0])}, ${shown(nights[2])}`
    if (namespace === 'resume-page') await confirm(page, 'Resume')
    else assert.ok((await runIn(namespace, 'resume', 'invoices')).stderr.includes(dropped))
    const text = await shows(page, /invoices\s+Nothing has failed/)
    assert.ok(text.includes(dropped) && !text.includes('Rerun'), text)
    await photograph(page, 'resumed')
    assert.equal((await runIn(namespace, 'jobs', '--check')).code, 0)
  }
})

test('a "Run now" that was stopped is neither offered again nor called a planned time', async (t) => {
  let isMistake = true
  const work = ({ signal }) => isMistake && once(signal, 'abort').then(() => signal.throwIfAborted())
  const { page } = await attend(t, 'mistake', RARELY, work)
  await shows(page, /Run now/)
  await confirm(page, 'Run now')
  await shows(page, /invoices\s+Running/)
  await confirm(page, 'Stop run')
  assert.doesNotMatch(await shows(page, /invoices\s+Stopped.*stopped by ada/s), /Rerun|planned-at|planned time/)
  await photograph(page, 'stopped')
  assert.doesNotMatch((await runIn('mistake', 'history', 'invoices')).stdout, /holdfast trigger/)
  isMistake = false
  await confirm(page, 'Run now')
  assert.doesNotMatch(await shows(page, /invoices\s+No unresolved failures/), /Rerun|planned-at|planned time/)
})

test('a run that has lasted 15 hours withholds the all-clear, but passes the check', async (t) => {
  const environment = shiftedEnvironment({ ms: -15 * HOUR })
  await using past = await connect(store, { ...QUIET, namespace: 'long', environment })
  await using viewer = await connect(store, { ...QUIET, namespace: 'long' })
  const run = (slot: string, work) => past.once('invoices', { slot }, work)
  for (const slot of ['a', 'b', 'c']) await run(slot, () => {})
  // These displace the successes, which only the archive then has.
  for (let count = 0; count < 9; count++) await assert.rejects(run(`failure ${count}`, () => assert.fail()))
  await run('d', () => {})
  const hung = run('hung', ({ signal }) => once(signal, 'abort')).catch(() => {})
  const page = await open(
    t,
    await serve(t, nodeDashboard(viewer, { canRead: 'checked-by-server', refreshMs: 100 })),
    PHONE,
  )
  const reason = 'unusually long: it has lasted 15h.*4 recorded successes'
  await shows(page, new RegExp(`1 job needs attention.*${reason}.*Unusually long`, 's'))
  await assertFits(page)
  await photograph(page, 'long-list')
  await page.click('a.key')
  await shows(page, new RegExp(reason))
  await photograph(page, 'long-run')
  const { code, stdout } = await runIn('long', 'jobs', '--check')
  assert.match(`${code} ${stdout}`, new RegExp(`^0 .*running \\(unusually long\\).*invoices: .*${reason}`, 's'))
  assert.match((await runIn('long', 'jobs', '--metrics')).stdout, /_failed\{key="invoices"\} 0/)
  await viewer.stopJob('invoices')
  await hung
})

test("the main button reruns yesterday's failed time, and a stale page cannot repeat it", async (t) => {
  const namespace = 'rerun'
  const { nights, options } = await failNights(namespace, 1)
  const [time] = nights
  await using today = await connect(store, { ...QUIET, namespace })
  const ran: Date[] = []
  schedule(today, 'invoices', options, (_, { plannedAt }) => void ran.push(plannedAt))

  const origin = await serve(
    t,
    nodeDashboard(today, { canRead: 'checked-by-server', authorize: () => 'ada', refreshMs: 100 }),
  )
  const url = `${origin}?job=invoices`
  const [page, stale] = [await open(t, url), await open(t, url, { javaScriptEnabled: false })]
  const label = `Rerun ${shown(time)}`
  assert.deepEqual(await page.locator('form button').allInnerTexts(), [label, 'Run now', 'Pause', 'Rerun'])
  assert.equal(await page.textContent('button.primary'), label)
  assert.match(await page.textContent('pre'), /reading 'id'\)\n +at .*browser\.test\.js:\d+/)
  await photograph(page, 'failed-yesterday')
  await confirm(page, label)
  await until('it has succeeded', async () => (await today.history('invoices')).state === 'ok')
  await confirm(stale, label)
  assert.match(await stale.textContent('main'), /Nothing was changed.*has succeeded meanwhile/s)
  await photograph(stale, 'stale-rerun')
  assert.deepEqual([ran, (await today.history('invoices')).triggers], [[time], undefined])
})

test('a trigger is withdrawn, and a plain stop says that it would stay', async (t) => {
  const { nights, options } = await failNights('withdraw', 1)
  await using app = await connect(store, { ...QUIET, namespace: 'withdraw' })
  const ran: Date[] = []
  schedule(app, 'invoices', options, (_, { plannedAt }) => void ran.push(plannedAt))
  const blocker = await app.acquire('invoices')
  const url = await serve(
    t,
    nodeDashboard(app, { canRead: 'checked-by-server', authorize: () => 'ada', refreshMs: 100 }),
  )
  const page = await open(t, `${url}?job=invoices`, { viewport: { width: 360, height: 700 } })
  await confirm(page, 'Run now')
  await shows(page, /Triggered by ada .* waiting for a host.*--cancel-triggers/s)
  const other = await open(t, url)
  await shows(other, /1 trigger waiting/)
  await other.goto(`${url}?job=invoices&confirm=stop`)
  await shows(other, /Stop run: .*1 waiting trigger will still run/s)
  await page.click('button:text-is("Withdraw triggers")')
  await photograph(page, 'withdraw')
  await page.click('button:text-is("Confirm")')
  await shows(page, /^(?!.*[Tt]riggered by).*Rerun/s)
  await blocker.release()
  await confirm(page, `Rerun ${shown(nights[0])}`)
  await shows(page, /invoices\s+Nothing has failed/)
  assert.deepEqual(ran, nights)
})

test('a job that waits for a place says so, and withholds the all-clear', async (t) => {
  const namespace = 'places'
  const shift = { ms: -HOUR }
  const environment = shiftedEnvironment(shift)
  await using app = await connect(store, { ...QUIET, namespace, maxRunningJobs: 1, environment })
  const { options } = dailyAt(-25 * 60_000)
  const early = schedule(app, 'invoices', options, () => {})
  await until('it is registered', async () => !!(await app.history('invoices')))
  await early.stop()
  shift.ms = 0
  schedule(app, 'hung', RARELY, ({ signal }) => once(signal, 'abort'))
  await until('it is registered', async () => !!(await app.history('hung')))
  await app.triggerJob('hung')
  await until('it hangs', async () => (await app.history('hung')).state === 'running')
  schedule(app, 'invoices', options, () => {})
  const page = await open(t, await serve(t, nodeDashboard(app, { canRead: 'checked-by-server', refreshMs: 100 })))
  const reason = 'waits for a place.*limit of 1 .*maxRunningJobs'
  await shows(page, new RegExp(`1 job needs attention.*invoices.*${reason}.*Waiting`, 's'))
  await photograph(page, 'no-place')
  const { code, stdout } = await cli.run(['jobs', '--check', '--store', store, '--namespace', namespace])
  assert.match(`${code} ${stdout}`, new RegExp(`^0 .*invoices +new \\(waiting\\).*invoices: .*${reason}`, 's'))
  await app.stopJob('hung')
  await shows(page, /^(?!.*waits for a place).*invoices\s+OK/s)
})

test('a full Redis is shown to a viewer who may only read, and a late start withholds the all-clear', async (t) => {
  const server = await redisServer()
  const shift = { ms: -120_000 }
  const app = await connect(`${server.url()}?trust-restart=yes`, { ...QUIET, environment: shiftedEnvironment(shift) })
  await server.send('ACL', 'SETUSER', 'viewer', 'on', '>hunter2', '%R~*', '+@read', '+@connection', '+info', '+time')
  const viewer = await connect(`redis://viewer:hunter2@127.0.0.1:${server.port}?trust-restart=yes`, QUIET)
  t.after(() => Promise.all([app.close(), viewer.close()]).finally(() => server.end()))
  schedule(app, 'index', RARELY, () => {})
  const page = await open(t, await serve(t, nodeDashboard(viewer, { canRead: 'checked-by-server', refreshMs: 100 })))
  await shows(page, /since the store started.*Replicas: 1 alive/s)
  assert.equal(await page.textContent('#store-alert'), '')

  const { options } = dailyAt(-75_000)
  const early = schedule(app, 'invoices', options, () => {})
  assert.doesNotMatch(
    await shows(page, /1 job needs attention.*invoices.*Late/s),
    /No problems|since the store|store has a problem/,
  )
  await early.stop()
  await server.send('CONFIG', 'SET', 'maxmemory', '1')
  shift.ms = 0
  schedule(app, 'invoices', options, () => {})
  assert.doesNotMatch(
    await shows(page, /The store has a problem.*out of memory.*No start is recorded yet/s),
    /No problems|since the store|hunter2|Was:/,
  )
  await photograph(page, 'redis-full')
  const { code, stdout, stderr } = await cli.run(['jobs', '--check', '--store', server.url()])
  assert.match(`${code} ${stderr} ${stdout}`, /^0 .*out of memory.*invoices +new \(late\)/s)

  await server.send('CONFIG', 'SET', 'maxmemory', '0')
  await shows(page, /since the store started/)
  assert.equal(await page.textContent('#store-alert'), '')
})

test('the banner names missing grants and the wrong kind of locks, and spares a role that only reads', async (t) => {
  const server = await establishedPostgres()
  const opened = []
  t.after(() => Promise.all(opened.map((leases) => leases.close())).finally(() => server.end()))
  await server.sql('create role app login; create role viewer login')
  const urlOf = (role: string, query = '?locks=table') => server.url(`${role}:hunter2`) + query
  const join = async (url: string) => opened[opened.push(await connect(url, QUIET)) - 1]
  const view = async (leases) =>
    open(
      t,
      await serve(t, nodeDashboard(leases, { canRead: 'checked-by-server', refreshMs: 100, authorize: () => 'ada' })),
    )

  const app = await join(urlOf('app'))
  const page = await view(app)
  assert.doesNotMatch(await shows(page, /The store has a problem.*cannot create.*holdfast schema/s), /No jobs yet/)
  schedule(app, 'export', RARELY, ({ signal }) => once(signal, 'abort'))
  await shows(page, /This process could not write to the store.*permission denied/s)
  assert.doesNotMatch(await page.content(), /hunter2|No jobs yet/)
  await photograph(page, 'missing-grants')

  await server.sql('grant create on database postgres to app')
  await shows(page, /No problems/)
  await app.triggerJob('export')
  await server.sql('grant usage on schema holdfast to viewer; grant select on all tables in schema holdfast to viewer')
  const reader = await view(await join(urlOf('viewer')))
  await shows(reader, /No problems.*export.*Running/s)
  assert.equal(await reader.textContent('#store-alert'), '')
  await server.sql('alter role viewer set default_transaction_read_only = on')
  await shows(await view(await join(urlOf('viewer'))), /^Jobs\s+No problems/)

  await allowBothKinds(server, { roles: ['app'] })
  const wrong = await view(await join(urlOf('app', '?locks=session')))
  assert.doesNotMatch(
    await shows(wrong, /The store has a problem.*other clients hold leases.*Unknown/s),
    /Failed|hunter2/,
  )
  await photograph(wrong, 'wrong-locks')
  await wrong.click('a.key')
  assert.doesNotMatch(await shows(wrong, /other clients hold leases.*may still be running/s), /Rerun|planned-at|nobody/)
  const plannedAt = (await app.history('export')).runs[0].slot.toJSON()
  const post = { method: 'POST', headers: { 'sec-fetch-site': 'same-origin' } }
  const refusal = await fetch(`${wrong.url()}&action=trigger&planned-at=${plannedAt}`, post)
  assert.match(`${refusal.status} ${await refusal.text()}`, /^409 .*may still be running/s)
  await wrong.click('a:text-is("Leases")')
  assert.doesNotMatch(await shows(wrong, /other clients hold leases/), /No key is held/)
  const { stdout, stderr } = await cli.run(['history', 'export', '--store', urlOf('app', '?locks=session')])
  assert.match(stdout, /may still be running/)
  assert.doesNotMatch(stdout, /to rerun/)
  assert.equal(stderr.match(/other clients hold leases/g).length, 1)
  const check = await cli.run(['jobs', '--check', '--store', urlOf('app', '?locks=session')])
  assert.match(`${check.code} ${check.stderr}`, /^1 .*other clients hold leases.*"export": .*may still be running/s)
  await app.stopJob('export')
})

test("a session lock gives a table store a banner, and removes a Rerun, only if it is a listed job's", async (t) => {
  const server = await establishedPostgres()
  await allowBothKinds(server)
  const [table, session, other] = await Promise.all([
    connect(`${server.url()}?locks=table`, QUIET),
    connect(`${server.url()}?locks=session`, QUIET),
    connect(`${server.url()}?locks=session`, { ...QUIET, namespace: 'other' }),
  ])
  t.after(() => Promise.all([table, session, other].map((leases) => leases.close())).finally(() => server.end()))
  await using _foreign = await other.acquire('crashed')
  await using _crash = await stageCrash(table, 'crashed')
  const url = await serve(
    t,
    nodeDashboard(table, { canRead: 'checked-by-server', authorize: () => 'ada', refreshMs: 100 }),
  )
  const [list, page] = [await open(t, url), await open(t, `${url}?job=crashed`)]
  // A page has the banner until the store has said whose locks they are, which can take long on a busy machine.
  await shows(list, /^(?!.*store has a problem).*crashed.*Failed/s)
  await shows(page, /^(?!.*store has a problem).*Rerun \d/s)
  const leases = await open(t, `${url}?view=leases`)
  await shows(leases, /^(?!.*(?:store has a problem|No key is held)).*session locks/s)
  await photograph(leases, 'other-locks')
  const history = await cli.run(['history', 'crashed', '--store', `${server.url()}?locks=table`])
  assert.match(history.stdout, /to rerun/)

  await using _hidden = await stageRun(session, 'hidden')
  await shows(list, /The store has a problem.*crashed.*Failed.*hidden.*Unknown/s)
  await shows(page, /Rerun \d/)
})
