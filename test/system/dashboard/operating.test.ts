/** An operator in Chromium who clicks twice, goes back, types and selects while the page and the store change. */
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { after, test } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import { connect } from '../../../src/connect/index.js'
import { nodeDashboard } from '../../../src/dashboard/index.js'
import { schedule } from '../../../src/jobs/schedule/index.js'
import { PLANNED, RARELY, settled } from '../../support/dashboard/incidents.js'
import { photograph, serve } from '../../support/dashboard/pages.js'
import { launchBrowser } from '../../support/host/browser.js'
import { redisServer } from '../../support/servers/redis.js'
import { until } from '../../support/waiting/until.js'

const [redis, browser] = await Promise.all([redisServer(), launchBrowser()])
after(() => Promise.all([browser.close(), redis.end()]))
let staged = 0
const OPTIONS = { canRead: 'checked-by-server', authorize: () => 'ada', refreshMs: 100 }

/** Schedules the job `report`, and opens a page. Two replicas take its POSTs in turn, and reply after 200 ms. */
async function stage(t, query: string, browserOptions = {}) {
  const namespace = `test-${++staged}`
  const open = () => connect(`${redis.url()}?trust-restart=yes`, { namespace, ttlMs: 30_000, onWarning() {} })
  const [app, ...replicas] = await Promise.all([open(), open(), open()])
  const page = await browser.newPage(browserOptions)
  t.after(() => page.close().finally(() => Promise.all([app, ...replicas].map((leases) => leases.close()))))
  const job = { runs: 0, work: (_lease): unknown => undefined }
  schedule(app, 'report', RARELY, (lease) => ++job.runs && job.work(lease))
  await until('it is registered', async () => !!(await app.history('report')))
  const handlers = replicas.map((leases) => nodeDashboard(leases, OPTIONS))
  const posts: Promise<void>[] = []
  const url = await serve(t, async (request, response) => {
    if (request.method !== 'POST') return handlers[0](request, response)
    const end = response.end.bind(response)
    response.end = (body) => sleep(200).then(() => end(body))
    posts.push(handlers[posts.length % 2](request, response))
  })
  await page.goto(url + query).then(() => settled(page))
  /** Counts the runs once no trigger is waiting or running. */
  const runs = async () => {
    await Promise.all(posts)
    await until('no trigger is left', async () => {
      const { triggers, state } = await app.history('report')
      return !triggers && state !== 'running'
    })
    return job.runs
  }
  const fail = async (plannedAt: Date) => {
    job.work = () => assert.fail()
    await app.triggerJob('report', { plannedAt, waitMs: 60_000 })
    job.work = () => {}
  }
  return { app, replicas, page, job, posts, runs, fail }
}

const press = (page, name: string) => page.click(`button:text("${name}")`).then(() => settled(page))

async function centreOf(page, selector: string): Promise<[number, number]> {
  const { x, y, width, height } = await page.locator(selector).first().boundingBox()
  return [x + width / 2, y + height / 2]
}

/** Resolves when the page has shown data that was read after this call. */
async function refreshed(page) {
  for (let count = 0; count < 2; count++)
    await page.waitForResponse((each) => each.request().resourceType() === 'fetch')
}

test('a double click on Confirm acts once and shows the result, across two replicas', async (t) => {
  const { app, page, job, posts, runs, fail } = await stage(t, '?job=report', { javaScriptEnabled: false })
  const confirmTwice = async (name: string, expected: RegExp) => {
    await until(`${name} is offered`, () => page.reload().then(() => page.isVisible(`button:text("${name}")`)))
    await press(page, name)
    const [point, before] = [await centreOf(page, 'button:text("Confirm")'), posts.length]
    await page.mouse.click(...point)
    await sleep(80)
    await page.mouse.click(...point, { clickCount: 1 })
    await until('the result is shown', async () => /done=|action=/.test(page.url()))
    t.diagnostic(`${name}: ${posts.length - before} requests`)
    await settled(page)
    assert.match(await page.textContent('main'), expected)
    await page.goto(page.url().replace(/\?.*/, '?job=report'))
  }
  await confirmTwice('Run now', /Run requested|first confirmation was stored/)
  assert.equal(await runs(), 1)
  await fail(PLANNED)
  await confirmTwice('Rerun', /Rerun requested|first confirmation was stored/)
  assert.equal(await runs(), 3)
  await confirmTwice('Pause', /Job paused|first confirmation was stored/)
  await confirmTwice('Resume', /pause had already ended|Job resumed/)
  job.work = ({ signal }) => once(signal, 'abort')
  await app.triggerJob('report')
  await confirmTwice('Stop run', /Stop requested|Nothing was left to stop/)
})

test('a confirmation and its result take the focus, the result stays, and Back starts no second run', async (t) => {
  const { page, runs } = await stage(t, '?job=report')
  await press(page, 'Run now')
  assert.equal(await page.getAttribute(':focus', 'aria-label'), 'Run now: report')
  await photograph(page, 'confirmation')
  await page.keyboard.press('Tab')
  await page.keyboard.press('Enter')
  await page.waitForSelector('[role=status]:focus')
  assert.equal(await runs(), 1)
  await page.waitForSelector('td .badge:text("Succeeded")')
  await refreshed(page)
  assert.match(await page.textContent('[role=status]:focus'), /Run requested/)
  assert.equal(new URL(page.url()).search, '?job=report')
  await photograph(page, 'result')
  await page.goBack()
  await refreshed(page)
  await press(page, 'Confirm')
  assert.equal(await runs(), 1)
  for (const name of ['Run now', 'Confirm']) await press(page, name)
  assert.equal(await runs(), 2)
})

test('the page updates around typed and selected text', async (t) => {
  const { app, page, fail } = await stage(t, '')
  const failOnce = (key: string) => app.once(key, { slot: 's' }, () => assert.fail()).catch(() => {})
  await app.once('zebra', { slot: 's' }, () => {})
  await failOnce('first')
  await page.waitForSelector('text=1 job needs attention')
  await page.click('[name=q]')
  await page.keyboard.type('rort')
  for (let count = 0; count < 3; count++) await page.keyboard.press('ArrowLeft')
  // The number of problems stays the same.
  await app.once('first', { slot: 'again' }, () => {})
  await fail(PLANNED)
  await page.waitForSelector('tr:has-text("report") .badge.bad')
  await page.keyboard.type('ep')
  assert.equal(await page.inputValue('[name=q]:focus'), 'report')

  // The selected row moves to the top, and then down again.
  await page.locator('a:text-is("zebra")').selectText()
  await app.triggerJob('report', { plannedAt: PLANNED, waitMs: 60_000 })
  await app.once('zebra', { slot: 'again' }, () => assert.fail()).catch(() => {})
  await page.waitForSelector('tbody tr:first-child:has-text("zebra") .badge.bad')
  await failOnce('another')
  await page.waitForSelector('text=2 jobs need attention')
  assert.deepEqual(await page.locator('.key').allInnerTexts(), ['another', 'zebra', 'first', 'report'])
  assert.equal(await page.evaluate(() => String(getSelection())), 'zebra')
  await photograph(page, 'selected')
})

test('an update puts all nodes in order, whichever of them is in use', async (t) => {
  const { page } = await stage(t, '')
  const wrong = await page.evaluate(() => {
    const parts = ['', 'one', '<b></b>', '<i></i>']
    const contents = parts.flatMap((a) => parts.flatMap((b) => parts.map((c) => a + b + c)))
    const parse = (innerHTML: string) => Object.assign(document.createElement('p'), { innerHTML })
    const fails = (from: string, to: string, index: number) => {
      const node = parse(from)
      return globalThis.update(node, parse(to), node.childNodes[index] ?? null).innerHTML !== to
    }
    return contents.flatMap((from) =>
      contents.filter((to) => [0, 1, 2].some((index) => fails(from, to, index))).map((to) => `${from} to ${to}`),
    )
  })
  assert.deepEqual(wrong.slice(0, 3), [])
})

test('the focus stays on the third Copy button when the commands change', async (t) => {
  const { page, fail } = await stage(t, '?job=report', { permissions: ['clipboard-read', 'clipboard-write'] })
  const year = (number: number) => new Date(new Date(PLANNED).setUTCFullYear(number))
  for (const number of [2021, 2022, 2023]) await fail(year(number))
  const reruns = page.locator('.command:has-text("--planned-at")')
  await until('there are three', async () => (await reruns.count()) === 3)
  const third = await reruns.nth(2).locator('code').textContent()
  await reruns.nth(2).locator('button').focus()
  await fail(year(2020))
  await until('there are four', async () => (await reruns.count()) === 4)
  await page.keyboard.press('Enter')
  await page.waitForSelector('text=Copied')
  assert.equal(await page.evaluate(() => navigator.clipboard.readText()), third)
})

test('a click that spans a refresh counts', async (t) => {
  const { app, page } = await stage(t, '?job=report')
  await page.mouse.move(...(await centreOf(page, 'button:text("Run now")')))
  const response = page.waitForResponse((each) => each.request().resourceType() === 'fetch')
  await page.mouse.down()
  await response
  await sleep(200)
  await page.mouse.up()
  await page.waitForURL(/confirm=trigger/)
  // A button that is held down does not stop the updates.
  await page.hover('button:text("Confirm")')
  await page.mouse.down()
  await app.pauseJob('report', { by: 'bob' })
  await page.waitForSelector('text=Paused by bob')
})

test("a long reason is kept, and so is another operator's pause", async (t) => {
  const { app, page } = await stage(t, '?job=report')
  const reason = 'я'.repeat(150)
  await page.fill('[name=reason]', reason)
  await press(page, 'Pause')
  assert.match(await page.textContent('main'), /too long.*by 44 bytes/s)
  assert.deepEqual([await page.inputValue('[name=reason]'), await page.isVisible('text=Confirm')], [reason, false])
  await photograph(page, 'long-reason')
  await page.fill('[name=reason]', reason.slice(22))
  await press(page, 'Pause')
  const theirs = await app.pauseJob('report', { by: 'bob', reason: 'migration', forMs: 3_600_000 })
  await press(page, 'Confirm')
  assert.match(await page.textContent('main'), /Nothing was changed.*already paused by bob .*until \d.*\(migration\)/s)
  await page.waitForSelector('[role=status]:focus')
  assert.deepEqual((await app.history('report')).pause, theirs)
  await photograph(page, 'paused-by-another')
  await app.resumeJob('report')
  await page.click('text=Go back')
  assert.equal(await page.inputValue('[name=reason]'), reason.slice(22))
})

test('a reason that is edited on the confirmation is stored', async (t) => {
  const { app, page } = await stage(t, '?job=report')
  await page.fill('[name=reason]', 'upgarde')
  await press(page, 'Pause')
  await page.fill('[name=reason]', 'upgrade & "more" #1')
  await refreshed(page)
  await photograph(page, 'edited-reason')
  assert.doesNotMatch(await page.innerText('main'), /upgarde/)
  await press(page, 'Confirm')
  await page.waitForSelector('text=Paused by ada')
  assert.equal((await app.history('report')).pause.reason, 'upgrade & "more" #1')
})

test('without the script, a confirmation shows the reason, and has no field that it would ignore', async (t) => {
  const { page } = await stage(t, '?job=report&confirm=pause&reason=upgrade', { javaScriptEnabled: false })
  assert.match(await page.innerText('main'), /Reason: upgrade/)
  assert.equal(await page.locator('[name=reason]:visible').count(), 0)
})

test('the verdict of both pages is neutral on a store that has just started', async (t) => {
  const { app, page } = await stage(t, '')
  await app.triggerJob('report', { waitMs: 60_000 })
  for (const name of ['horizon-list', 'horizon-job']) {
    await page.waitForSelector('.heading .idle:text("Nothing has failed since the store started")')
    await refreshed(page)
    assert.equal(await page.locator(':is(.heading, .jobs) :is(.badge, .verdict).good').count(), 0)
    await photograph(page, name)
    if (name === 'horizon-list') await page.click('a.key')
  }
})

test('a write that has failed is shown as past', async (t) => {
  const { page } = await stage(t, '?job=report')
  await press(page, 'Run now')
  await redis.send('CONFIG', 'SET', 'maxmemory', '1')
  await press(page, 'Confirm').finally(() => redis.send('CONFIG', 'SET', 'maxmemory', '0'))
  await page.click('text=Go back')
  await page.waitForSelector('text=The store had a problem')
  assert.match(await page.textContent('#store-alert'), /last tried, \d.* ago.*may have been repaired/s)
  await photograph(page, 'repaired')
  for (const name of ['Run now', 'Confirm', 'Run now', 'Confirm']) await press(page, name)
  await page.waitForSelector('text=The store had a problem', { state: 'detached' })
})

test('during an outage, the leases are marked as past', async (t) => {
  const { app, replicas, page } = await stage(t, '?view=leases')
  await using _held = await app.acquire('invoices')
  await page.waitForSelector('.badge')
  await replicas[0].close()
  await page.waitForSelector('text=The store cannot be read')
  assert.equal(await page.$eval('.badge', (badge) => getComputedStyle(badge, '::before').content), '"Was: "')
  await photograph(page, 'past-leases')
})
