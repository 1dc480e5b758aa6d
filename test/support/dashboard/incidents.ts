/** Five things that go wrong with jobs, and the checks that a browser finds the answer to each. */
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { setTimeout as sleep } from 'node:timers/promises'
import { connect } from '../../../src/connect/index.js'
import { schedule } from '../../../src/jobs/schedule/index.js'
import { redisServer } from '../servers/redis.js'
import { until } from '../waiting/until.js'

const RARE_MONTH = (new Date().getMonth() + 6) % 12
/** A past time of `RARELY`. Only a planned time gets a Rerun. */
export const PLANNED = new Date(Date.UTC(2020, RARE_MONTH))
/** The next time is months away, so only triggers run the job. */
export const RARELY = { cron: `0 0 1 ${RARE_MONTH + 1} *`, recordErrors: true, onError() {} }

export async function stageIncidents() {
  const server = await redisServer()
  const store = `redis://127.0.0.1:${server.port}?trust-restart=yes`
  // Loading the browser's driver blocks this process, for seconds on a busy machine.
  const open = (label: string) => connect(store, { label, ttlMs: 30_000, onWarning() {} })
  const [web, gone, admin] = [await open('web-2'), await open('web-9'), await open('laptop')]
  const details = (key: string) => admin.history(key, { details: true })
  schedule(web, 'nightly-backup', RARELY, () => Promise.reject(new Error('no space left on device')))
  schedule(web, 'export', { ...RARELY, retries: 2 }, ({ signal }) =>
    once(signal, 'abort').then(() => signal.throwIfAborted()),
  )
  schedule(gone, 'report', RARELY, () => {})
  for (const key of ['nightly-backup', 'export', 'report'])
    await until(`${key} has a replica`, async () => (await details(key)).replicas.state === 'present')
  await Promise.all([gone.close(), admin.triggerJob('nightly-backup'), admin.triggerJob('export')])
  for (let run = 0; run < 14; run++)
    await web.once('index', { slot: `run-${run}`, overdueAfterMs: 3_600_000 }, () => sleep(run < 7 ? 0 : 150))
  const lease = await admin.acquire('invoices')
  web.acquire('invoices', { label: 'deploy-7', waitMs: Infinity }).catch(() => {})
  await until('the backup has failed', async () => !!(await details('nightly-backup')).lastFailure.message)
  await until('the export runs', async () => (await details('export')).state === 'running')
  await until('the deploy waits', async () => (await admin.inspect('invoices')).waiters.length === 1)
  return {
    store,
    admin,
    async end() {
      await web.close()
      await lease.release()
      await admin.close()
      await server.end()
    },
  }
}

/** Starts a run of a new schedule, which lasts until the result is disposed of. */
export async function stageRun(leases, key: string, begin = (_lease) => {}) {
  let finish: () => void
  const finished = new Promise<void>((resolve) => (finish = resolve))
  let hasBegun = false
  const job = schedule(leases, key, RARELY, async (lease) => {
    await begin(lease)
    hasBegun = true
    await finished
  })
  await until('it is registered', async () => !!(await leases.history(key)))
  const { plannedAt } = await leases.triggerJob(key, { plannedAt: PLANNED })
  await until('it has begun', async () => hasBegun)
  return {
    plannedAt,
    async [Symbol.asyncDispose]() {
      finish()
      await job.stop()
    },
  }
}

/** To a reader, a run that has released its lease looks like one that has died. */
export const stageCrash = (leases, key: string) => stageRun(leases, key, (lease) => lease.release())

/** Loads the page again until the store has answered, which can take long on a busy machine. */
export async function settled(page) {
  await page.waitForLoadState()
  while ((await page.title()).startsWith('Waiting')) await page.reload()
}

export async function assertIncidentsAnswered(page, url: string) {
  const complaints: string[] = []
  page.on('console', (message) => message.text().includes('503') || complaints.push(message.text()))
  page.on('pageerror', (error) => complaints.push(error.message))
  page.on('request', (request) => request.url().split('?')[0] === url || complaints.push(request.url()))
  const follow = async (...names: string[]) => {
    for (const name of names) await page.click(`a:text-is("${name}")`).then(() => settled(page))
  }
  const card = (name: string) => page.textContent(`section[aria-label="${name}"]`)

  const policy = (await page.goto(url)).headers()['content-security-policy']
  assert.match(policy, /^default-src 'none'.*frame-ancestors 'none'/)
  assert.doesNotMatch(policy, /unsafe/)
  await settled(page)
  assert.equal(await page.evaluate(() => getComputedStyle(document.body).margin), '0px')
  const keys = await page.locator('.key').allInnerTexts()
  assert.deepEqual(keys, ['nightly-backup', 'report', 'export', 'index'], await page.textContent('main'))

  await follow('nightly-backup')
  assert.match(await card('Last failure'), /web-2.*no space left on device/s)
  await follow('Jobs', 'export')
  assert.match(await card('Commands'), /holdfast stop .*export/)
  assert.match(await card('Replicas'), /web-2\s+Alive\s+holdfast \d/)
  await follow('Jobs', 'index')
  const bars = await page.$$eval('.chart rect', (all) => all.map((bar) => bar.height.baseVal.value))
  const median = (heights: number[]) => heights.sort((a, b) => a - b)[3]
  assert.ok(bars.length === 14 && median(bars.slice(7)) > median(bars.slice(0, 7)), String(bars))
  await follow('Jobs', 'report')
  assert.match(await card('Replicas'), /web-9\s+Stopped/)
  await follow('Leases', 'invoices')
  assert.match(await page.textContent('main'), /laptop.*deploy-7.*holdfast revoke .*invoices/s)
  assert.deepEqual(complaints, [])
}
