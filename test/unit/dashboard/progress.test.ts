/** How the pages and the tables of the CLI show the progress of a run. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { formatHistory, formatJobTable } from '../../../src/cli/output/jobs.js'
import { fetchDashboard } from '../../../src/dashboard/index.js'
import { progressBar } from '../../../src/dashboard/views/progress.js'
import { createLeases } from '../../../src/index.js'
import { createFleet, HOUR, MINUTE } from '../../support/simulation/fleet.js'

async function views(t, progress, width = null) {
  const fleet = createFleet('2030-01-01T00:59:50Z')
  fleet.replica({ label: 'web-1' }).schedule({ cron: '0 * * * *' }, (lease, _run, self) => {
    if (progress) lease.reportProgress(progress)
    return self.sleep(HOUR)
  })
  const leases = createLeases(fleet.server.connect(), { environment: fleet.env })
  t.after(() => leases.close())
  await fleet.env.advance(MINUTE)
  const get = async (query: string) =>
    (await fetchDashboard(leases, { canRead: () => true })(new Request(`http://localhost/${query}`))).text()
  const job = await leases.history('job', { details: true })
  return {
    list: await get(''),
    page: await get('?job=job'),
    jobs: formatJobTable([job], fleet.now(), width),
    history: formatHistory(job, [], fleet.now(), width),
  }
}

const BILLING = { done: 235, skipped: 900, failed: 5, total: 2_000 }

test('every view has the counts, and the pages have a progress bar', async (t) => {
  const all = await views(t, BILLING)
  for (const text of Object.values(all)) assert.ok(text.includes('1,140 of 2,000 (900 skipped, 5 failed)'))
  for (const text of [all.list, all.page]) {
    assert.match(text, /role="progressbar" aria-label="Progress[^>]* aria-valuemax="2000" aria-valuenow="1140"/)
    assert.doesNotMatch(text, /style=/)
  }
})

test('without a total, the bar has no value', async (t) => {
  const all = await views(t, { done: 12 })
  for (const text of Object.values(all)) assert.match(text, /12 steps/)
  for (const text of [all.list, all.page]) assert.match(text, /role="progressbar"(?![^>]*aria-valuenow).*<line/s)
})

test('a job that reports nothing has no bar and no column', async (t) => {
  for (const text of Object.values(await views(t, undefined))) assert.doesNotMatch(text, /progress|current run/i)
})

test('a terminal of 80 columns has room for the counts and the failures', async (t) => {
  const { jobs, history } = await views(t, BILLING, 80)
  for (const text of [jobs, history]) assert.match(text, /running +1,140 of 2,000 \(5 failed\)/)
  assert.match(history, /^progress +1,140 of 2,000 \(900 skipped, 5 failed\)$/m)
})

test('the parts of a bar stay within it, and one failure is visible', () => {
  const parts = (progress) =>
    progressBar({ outcome: 'running', progress })
      .source.matchAll(/class="(skipped|done|bad)" x="(.+?)%" y="\d" width="(.+?)%"/g)
      .map(([, name, x, width]) => `${name} ${+x}+${+width}`)
      .toArray()
      .join(', ')
  assert.equal(parts({ done: 2, skipped: 1, failed: 1, total: 10 }), 'skipped 0+10, done 10+20, bad 30+10')
  assert.equal(parts({ done: 999_999, failed: 1, total: 1e6 }), 'done 0+98, bad 98+2')
  assert.equal(parts({ done: 0, skipped: 999_999, failed: 1 }), 'skipped 0+98, bad 98+2')
  assert.equal(parts({ done: 15, failed: 5, total: 10 }), 'done 0+75, bad 75+25')
  assert.equal(parts({ done: 0, total: 0 }), '')
})

test('a run that has ended is not announced as in progress', () => {
  for (const outcome of ['succeeded', 'failed', 'lost', 'unknown']) {
    const { source } = progressBar({ outcome, progress: { done: 1 } })
    assert.match(source, /<svg[^>]* aria-hidden="true".*<small>1 step</s)
    assert.doesNotMatch(source, /progressbar|<line/)
  }
})
