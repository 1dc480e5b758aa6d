/** Uses the dashboard in Chromium, mounted in applications. */
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { createServer, request as forward } from 'node:http'
import { createRequire } from 'node:module'
import { join } from 'node:path'
import { after, test } from 'node:test'
import { build } from 'esbuild'
import express from 'express'
import fastify from 'fastify'
import { Hono } from 'hono'
import { connect } from '../../../src/connect/index.js'
import { nodeDashboard } from '../../../src/dashboard/index.js'
import { CliFixture } from '../../support/cli/fixture.js'
import { assertIncidentsAnswered, settled, stageIncidents } from '../../support/dashboard/incidents.js'
import { launchBrowser } from '../../support/host/browser.js'
import { ROOT } from '../../support/host/packaging.js'
import { until } from '../../support/waiting/until.js'

const cli = new CliFixture()
const { store, admin, end } = await stageIncidents()
const browser = await launchBrowser()
after(() => Promise.all([browser.close(), end()]).finally(() => cli.end()))

async function serve(t, handler) {
  const server = createServer(handler).listen(0, '127.0.0.1')
  t.after(() => server.close().closeAllConnections())
  await once(server, 'listening')
  return `http://127.0.0.1:${server.address().port}`
}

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

const MOUNTS = {
  async 'Express, behind body parsers and a proxy that changes the path and host'(t) {
    const app = express().use(express.urlencoded(), express.text(), express.json())
    const login = (request, _, next) => next(void Object.assign(request, { user: 'ada' }))
    const inner = await serve(t, app.use('/admin/jobs', login, nodeDashboard(admin, { authorize: ({ user }) => user })))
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
    const dashboard = nodeDashboard(admin, { authorize: ({ user }) => user })
    app.all('/admin/jobs', (request, reply) => dashboard(request, reply.hijack().raw))
    return `${await app.listen({ host: '127.0.0.1', port: 0 })}/admin/jobs`
  },
  async 'Hono, from a minified bundle'(t) {
    const outfile = join(cli.directory, 'bundle.cjs')
    const entryPoints = [join(ROOT, 'dist/src/dashboard/index.js')]
    await build({ entryPoints, outfile, bundle: true, minify: true, platform: 'node' })
    const dashboard = createRequire(outfile)(outfile).fetchDashboard(admin, { authorize: async () => 'ada' })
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

test('another origin can neither post to the page nor frame it', async (t) => {
  const url = await serve(t, nodeDashboard(admin, { authorize: () => 'ada' }))
  const form = `<form method=post action="${url}/?job=index&action=pause"><button>Go</button></form>`
  const other = await serve(t, (_, response) => response.end(`<!doctype html>${form}<iframe src="${url}"></iframe>`))
  const page = await open(t, other)
  assert.match(page.frames()[1].url(), /^chrome-error:/)
  await page.click('button')
  assert.match(await page.textContent('main'), /did not come from this page/)
  assert.equal((await admin.history('index')).pause, undefined)
})

test('a phone without scripts stops a hung run, and controls a job with an awkward key', async (t) => {
  const url = await serve(t, nodeDashboard(admin, { authorize: () => 'ada' }))
  const key = `"><img src=x>\n%41+&#${'x'.repeat(200)}`
  await admin.once(key, { slot: 'only' }, () => {})
  const page = await open(t, url, { viewport: { width: 360, height: 700 }, javaScriptEnabled: false })
  const assertFits = async () => assert.equal(await page.evaluate(() => document.documentElement.scrollWidth), 360)
  await assertFits()
  await page.click('a:has-text("<img")')
  await confirm(page, 'Pause')
  await assertFits()
  assert.equal((await admin.history(key)).state, 'paused')
  await page.goto(`${url}?job=export`)
  await confirm(page, 'Stop run')
  await until('the run has stopped', async () => (await admin.history('export')).runs[0].stoppedBy === 'ada')
  await confirm(page, 'Run now')
  await until('it runs again', async () => (await admin.history('export')).runs[0].trigger.by === 'ada')
})

test('an open page updates, keeps the keyboard focus, and shows when its server or store is gone', async (t) => {
  await using leases = await connect(store)
  const dashboard = nodeDashboard(leases, { refreshMs: 100, prefix: 'index' })
  let isUp = true
  const page = await open(t, await serve(t, (request, reply) => (isUp ? dashboard(request, reply) : reply.destroy())))
  const focused = () => page.evaluate(() => document.activeElement.textContent)
  for (let presses = 0; presses < 20 && (await focused()) !== 'index'; presses++) await page.keyboard.press('Tab')
  await admin.once('index-2', { slot: 'only' }, () => {})
  await page.waitForSelector('text=index-2')
  assert.equal(await focused(), 'index')
  isUp = false
  await page.waitForSelector('text=This page is not updating')
  assert.equal(await page.isVisible('text=No problems'), false)
  isUp = true
  await page.waitForSelector('text=No problems')
  await page.fill('[name=q]', 'typing')
  await leases.close()
  await page.waitForSelector('text=The store cannot be read')
  assert.equal(await page.inputValue('[name=q]:focus'), 'typing')
  assert.equal(await page.isVisible('text=No problems'), false)
})
