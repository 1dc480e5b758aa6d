/** After a failure, the page's main button is the one that does no work twice. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { sleep } from '../../../src/index.js'
import { NIGHT, stageBilling, textOf } from '../../support/dashboard/billing.js'
import { DAY, HOUR, MINUTE, SECOND } from '../../support/simulation/fleet.js'

const mainButton = (page: string) => /class="(?:button )?primary"[^>]*>([^<]*)/.exec(page)?.[1]
const WARNING = /again|twice|repeat/
const hangHalfway = (id, { signal }, self) =>
  id === 10_100 && sleep(self.clock, HOUR, { signal }).then(() => signal.throwIfAborted())

for (const starter of ['the schedule', 'Run now'])
  for (const ending of ['failed', 'was stopped'])
    test(`a batch of ${starter} that ${ending} is continued, and bills nobody twice`, async (t) => {
      const { fleet, hooks, leases, invoices, page, press, confirm } = stageBilling(
        t,
        starter === 'Run now' ? { cron: '0 12 * * *' } : {},
      )
      if (ending === 'was stopped') hooks.item = hangHalfway
      await fleet.until(NIGHT + MINUTE)
      if (starter === 'Run now') await confirm(await press('Run now'))
      if (ending === 'was stopped') {
        assert.doesNotMatch(await page(), /is unfinished/)
        assert.match(await press('Run now'), /repeat its committed items.*primary"[^>]*>Cancel.*Do every item again/s)
        await fleet.env.runUntil(leases.stopJob('job', { waitMs: MINUTE }))
      }
      hooks.item = () => {}
      assert.match(
        mainButton(await page()),
        starter === 'Run now' ? /^Continue \S+ 02:31:00\.\d{3} / : /^Continue \S+ 02:30:00 /,
      )
      assert.doesNotMatch(await page(), /Copy: to trigger/)
      const question = await press('Run now')
      assert.equal(mainButton(question), 'Continue that run')
      assert.match(question, /is unfinished.*<button>Do every item again/s)
      const continuation = await page(/primary" href="([^"]+)"/.exec(question)[1].replaceAll('&#38;', '&'))
      assert.match(continuation, /The items that have committed are skipped/)
      await confirm(/method="post".*/s.exec(continuation)[0])
      assert.deepEqual([invoices.length, new Set(invoices).size], [200, 200])
      assert.doesNotMatch(textOf(await press('Run now')), WARNING)
    })

test('Do every item again starts a new run, but a confirmation from before the failure does not', async (t) => {
  const { fleet, hooks, invoices, page, press, confirm } = stageBilling(t)
  await fleet.until(NIGHT - 10 * SECOND)
  const early = await press('Run now')
  await fleet.until(NIGHT + MINUTE)
  const refusal = await confirm(early)
  assert.deepEqual([refusal.status, invoices.length], [409, 170])
  assert.match(await refusal.text(), /would do work twice/)
  const [first, stale] = [await press('Run now'), await press('Run now')]
  assert.deepEqual([(await confirm(first)).status, invoices.length], [303, 340])
  assert.match((await confirm(first)).headers.get('location'), /already-trigger/)
  assert.deepEqual([(await confirm(stale)).status, invoices.length], [409, 340])
  hooks.item = () => {}
  await confirm(await press('Continue'))
  assert.equal(invoices.length, 370)
  assert.doesNotMatch(await page(), /is unfinished/)
})

test('ten attempts that fail before each() leave Continue the main button', async (t) => {
  const { fleet, hooks, invoices, page, press, confirm } = stageBilling(t, { retries: 10 })
  hooks.run = (bill, _lease, { attempt }) => (attempt === 1 ? bill() : Promise.reject(new Error('down')))
  await fleet.until(NIGHT + 2 * HOUR)
  hooks.item = () => {}
  assert.match(mainButton(await page()), /^Continue/)
  assert.equal(mainButton(await press('Run now')), 'Continue that run')
  await confirm(await press('Continue'))
  assert.equal(invoices.length, 200)
})

test('a later trigger that fails before its first item leaves the batch unfinished', async (t) => {
  const { fleet, hooks, leases, invoices, page, press, confirm } = stageBilling(t, { cron: '0 12 * * *' })
  await fleet.until(NIGHT)
  await confirm(await press('Run now'))
  hooks.run = () => Promise.reject(new Error('down'))
  await fleet.env.runUntil(leases.triggerJob('job', { waitMs: MINUTE }))
  Object.assign(hooks, { run: (bill) => bill(), item() {} })
  assert.match(mainButton(await page()), /^Continue/)
  assert.equal(mainButton(await press('Run now')), 'Continue that run')
  const question = await press('Continue')
  assert.doesNotMatch(question, /twice/)
  await confirm(question)
  assert.equal(invoices.length, 200)
  assert.equal(mainButton(await page()), undefined)
})

test('after Do every item again, Continue warns that the other items would be done twice', async (t) => {
  const { fleet, hooks, press, confirm } = stageBilling(t)
  await fleet.until(NIGHT + MINUTE)
  hooks.item = () => {}
  await confirm(await press('Run now'))
  assert.match(await press('Continue'), /has done the other items, this does them twice/)
})

test('Run now says that a run has been requested already', async (t) => {
  const { fleet, replica, leases, press } = stageBilling(t)
  await fleet.until(NIGHT - 30 * SECOND)
  void replica.kill()
  await fleet.env.runUntil(leases.triggerJob('job'))
  assert.match(await press('Run now'), /has been requested already/)
})

test('the latest time is continued first, and an older failure keeps its button but asks nothing', async (t) => {
  const { fleet, hooks, page, press } = stageBilling(t)
  await fleet.until(NIGHT + DAY + HOUR)
  assert.match(mainButton(await page()), /^Continue 2030-01-02/)
  hooks.item = () => {}
  await fleet.until(NIGHT + 2 * DAY + HOUR)
  assert.equal((await page()).match(/>Continue</g).length, 2)
  assert.equal(mainButton(await press('Run now')), 'Confirm')
})

test('a batch that has committed nothing is only rerun', async (t) => {
  const { fleet, hooks, page, press } = stageBilling(t)
  hooks.item = () => Promise.reject(new Error('down'))
  await fleet.until(NIGHT + MINUTE)
  assert.match(mainButton(await page()), /^Rerun/)
  assert.equal(mainButton(await press('Run now')), 'Confirm')
  assert.doesNotMatch(await press('Rerun'), /backup/)
})

test('while a retry is pending, Run now says when it starts, and asks', async (t) => {
  const { fleet, hooks, invoices, press, confirm } = stageBilling(t, { retries: 3, retryDelayMs: 5 * MINUTE })
  await fleet.until(NIGHT - 10 * SECOND)
  const early = await press('Run now')
  hooks.run = () => Promise.reject(new Error('down'))
  await fleet.until(NIGHT + 40 * SECOND)
  Object.assign(hooks, { run: (bill) => bill(), item() {} })
  const question = await press('Run now')
  assert.match(question, /will be retried from 2030-01-01 02:35:00.*done twice.*<button>Run anyway/s)
  assert.equal(mainButton(question), 'Wait for the retry')
  assert.deepEqual([(await confirm(early)).status, invoices.length], [409, 0])
  assert.deepEqual([(await confirm(question)).status, invoices.length], [303, 200])
})

test('triggerJob() refuses nothing, and a failed trigger is not retried', async (t) => {
  const { fleet, leases, invoices } = stageBilling(t, { cron: '0 12 * * *', retries: 3 })
  await fleet.until(NIGHT)
  for (let round = 0; round < 5; round++) {
    assert.equal((await fleet.env.runUntil(leases.triggerJob('job', { waitMs: MINUTE }))).outcome, 'failed')
    await fleet.env.advance(10 * MINUTE)
  }
  assert.deepEqual([fleet.starts.length, invoices.length], [5, 5 * 170])
})

test('the rerun of a stopped job is shown as running', async (t) => {
  const { fleet, hooks, leases, page } = stageBilling(t)
  hooks.item = hangHalfway
  await fleet.until(NIGHT + MINUTE)
  await fleet.env.runUntil(leases.stopJob('job', { waitMs: MINUTE }))
  await fleet.env.runUntil(leases.triggerJob('job', { plannedAt: new Date(NIGHT), waitMs: 30 * SECOND }))
  for (const address of ['', '?job=job'])
    assert.equal(/class="badge \w+">(\w+)/.exec(await page(address))[1], 'Running')
})

test('the rerun of each missed time says that a restore can hide a run', async (t) => {
  const { fleet, replica, boot, page, history } = stageBilling(t)
  await fleet.until(NIGHT - 10 * SECOND)
  void replica.kill()
  await fleet.until(NIGHT + DAY + 2 * HOUR)
  boot()
  await fleet.env.advance(MINUTE)
  for (const time of [NIGHT, NIGHT + DAY])
    assert.match(await page(`?job=job&confirm=rerun&planned-at=${new Date(time).toJSON()}`), /restored from a backup/)
  assert.match(await history(), /^note +a restore can hide a run/m)
})
