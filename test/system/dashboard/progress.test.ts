/** Follows the progress of real runs in Chromium and with the CLI. */
import assert from 'node:assert/strict'
import { join } from 'node:path'
import { after, test } from 'node:test'
import { connect } from '../../../src/connect/index.js'
import { nodeDashboard } from '../../../src/dashboard/index.js'
import { CliFixture } from '../../support/cli/fixture.js'
import { settled } from '../../support/dashboard/incidents.js'
import { photograph, serve } from '../../support/dashboard/pages.js'
import { launchBrowser } from '../../support/host/browser.js'

const cli = new CliFixture()
const store = `sqlite:${join(cli.directory, 'progress.db')}`
const leases = await connect(store, { label: 'web-1', ttlMs: 60_000 })
const browser = await launchBrowser()
after(() => Promise.all([browser.close(), leases.close()]).finally(() => cli.end()))

test('the bars follow a run, fit a phone and obey the content security policy', async (t) => {
  const end = Promise.withResolvers()
  const calls = []
  t.after(() => {
    end.resolve(undefined)
    return Promise.all(calls)
  })
  const start = (key: string) =>
    new Promise((resolve) => {
      const work = (lease) => {
        resolve(lease)
        return end.promise
      }
      calls.push(leases.once(key, { slot: 'today' }, work))
    })
  const fail = (lease) => {
    lease.reportProgress({ done: 1_700, failed: 300, total: 2_000 })
    throw new Error('declined')
  }
  await assert.rejects(leases.once('billing', { slot: 'yesterday' }, fail))
  await leases.once('mail', { slot: 'today' }, (lease) => lease.reportProgress({ done: 80, total: 80 }))
  const [billing, backfill] = [await start('billing'), await start('backfill')]
  const progress = { done: 535, skipped: 600, failed: 5, total: 2_000 }
  billing.reportProgress(progress)
  backfill.reportProgress({ done: 1_234_567, failed: 1 })

  const url = await serve(t, nodeDashboard(leases, { canRead: 'checked-by-server', refreshMs: 200 }))
  const page = await browser.newPage()
  const complaints = []
  page.on('console', (message) => message.text().includes('503') || complaints.push(message.text()))
  const bar = (name: string) => page.getByRole('progressbar', { name })
  const look = async (name: string) => {
    for (const colorScheme of ['light', 'dark']) {
      await page.emulateMedia({ colorScheme })
      await photograph(page, `progress-${name}-${colorScheme}`)
    }
    await page.setViewportSize({ width: 360, height: 720 })
    assert.equal(await page.evaluate(() => document.documentElement.scrollWidth), 360)
  }
  await page.goto(url).then(() => settled(page))
  assert.equal(await bar('billing').getAttribute('aria-valuenow'), '1140')
  assert.equal(await bar('backfill').getAttribute('aria-valuetext'), '1,234,568 steps (1 failed)')
  await look('list')

  for (const args of [['jobs'], ['history', 'billing']]) {
    const run = async (...more: string[]) => (await cli.run([...args, '--store', store, ...more])).stdout
    assert.match(await run(), /running +1,140 of 2,000 \(600 skipped, 5 failed\)/)
    const job = [JSON.parse(await run('--json'))].flat().find(({ key }) => key === 'billing')
    assert.deepEqual(job.runs[0].progress, progress)
  }

  await page.goto(`${url}?job=billing`).then(() => settled(page))
  await look('job')
  billing.reportProgress({ done: 1_000, failed: 500, total: 2_000 })
  await page.waitForSelector('[aria-valuenow="1500"]')
  const shares = await bar('Progress').evaluate((svg) =>
    [...svg.querySelectorAll('rect')].map((rect) => Math.round((100 * rect.getBBox().width) / svg.clientWidth)),
  )
  assert.deepEqual([shares, complaints], [[100, 50, 25], []])
})
