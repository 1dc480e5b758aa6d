/** The failed items of `guard.each()` in the history, the alert and the log, and the secrets that stay out of them. */
import assert from 'node:assert/strict'
import { randomUUID } from 'node:crypto'
import { test } from 'node:test'
import { sleep } from '../../../src/index.js'
import { BAD, CUSTOMERS, check, NIGHT, stageBilling, textOf } from '../../support/dashboard/billing.js'
import { createFleet, DAY, HOUR, MINUTE, SECOND } from '../../support/simulation/fleet.js'

const [RATES, VAT, CARDS] = [BAD.slice(0, 20), BAD.slice(20, 27), BAD.slice(27)].map((ids) => ids.map(String))
const GROUPS = [
  { count: 20, error: 'Error', message: 'no exchange rate for customer 10002 (order 70014)', steps: RATES },
  { count: 7, error: 'Error', message: 'missing VAT number of user10062@example.com', steps: VAT },
  { count: 3, error: 'TypeError', message: 'card service answered 503 for 10083', steps: CARDS },
]

function assertListed(text: string) {
  for (const { count, error, message, steps } of GROUPS)
    assert.ok(
      text.replace(/\s+/g, ' ').includes(`${count} × ${error}, for example: ${message} steps: ${steps.join(', ')}`),
      text,
    )
}

const hangAt = (last: number) => (id, lease, self) =>
  id === last ? sleep(self.clock, HOUR, { signal: lease.signal }).then(() => lease.signal.throwIfAborted()) : check(id)

function throwing(message: string, fields = {}): never {
  throw Object.assign(new Error(message), fields)
}

test('every place lists the causes with their items, and none repeats them with a stack', async (t) => {
  const alerts = []
  const { fleet, status, page, history } = stageBilling(t, { onAlert: (alert) => alerts.push(alert) })
  await fleet.until(NIGHT + MINUTE)
  assert.deepEqual([(await status()).runs[0].failedSteps, alerts[0].failedSteps], [GROUPS, GROUPS])
  for (const text of [textOf(await page()), await history()]) {
    assertListed(text)
    assert.doesNotMatch(text, /steps failed|\.[jt]s:\d+|message is stored/)
  }
  assert.doesNotMatch((await status()).lastFailure.message, /caused by/)
  const entry = fleet.messages.at(-1)
  assertListed(entry)
  assert.match(entry, /^The job "job" failed: 30 of 200 steps failed.*\n +at check /)
  assert.ok(entry.split('\n').length <= 12, entry)
})

test('without recordErrors, the store gets no step or message, and onError gets all', async (t) => {
  const [received, written] = [[], []]
  const onError = (_error, run) => received.push(run.failedSteps)
  const { fleet, status, history } = stageBilling(t, { recordErrors: false, onError })
  fleet.intercept = ({ method, args }) => method === 'writeRecord' && written.push(args[1].value)
  await fleet.until(NIGHT + MINUTE)
  assert.deepEqual((await status()).runs[0].failedSteps, [
    { count: 20, error: 'Error' },
    { count: 7, error: 'Error' },
    { count: 3, error: 'TypeError' },
  ])
  assert.match(written.join(), /failedSteps/)
  assert.doesNotMatch(written.join(), /\b10002\b|exchange|example\.com/)
  assert.deepEqual([received, fleet.messages], [[GROUPS], []])
  assert.match(await history(), /stored only with recordErrors/)
})

for (const [name, outcome, end] of [
  ['a stop', 'failed', ({ fleet, leases }) => fleet.env.runUntil(leases.stopJob('job'))],
  ['a deploy', 'lost', ({ replica }) => void replica.leases.close().catch(() => {})],
  ['a crash', 'unknown', ({ replica }) => void replica.kill()],
] as const)
  test(`the list shows during the run, and survives ${name}`, async (t) => {
    const alerts = []
    const billing = stageBilling(t, { onAlert: (alert) => alerts.push(alert) })
    const { fleet, hooks, page, status, boot } = billing
    hooks.item = hangAt(10_150)
    await fleet.until(NIGHT + 10 * SECOND)
    assertListed(textOf(await page()))
    assertListed(fleet.messages.findLast((each) => each.includes('is still running')))
    await end(billing)
    boot()
    await fleet.env.advance(5 * MINUTE)
    const [run] = (await status()).runs
    assert.deepEqual([run.outcome, run.progress.failed, run.failedSteps, run.committed], [outcome, 30, GROUPS, true])
    assert.deepEqual(alerts[0].failedSteps, GROUPS)
    if (outcome !== 'unknown') assertListed(fleet.messages.find((each) => each.includes('"job" failed')))
  })

test('a crash in the first second leaves the mark', async (t) => {
  const { fleet, hooks, status } = stageBilling(t)
  hooks.item = (id, _lease, self) => id === 10_001 && self.sleep(SECOND).then(self.kill)
  await fleet.until(NIGHT + 2 * MINUTE)
  const [{ outcome, committed }] = (await status()).runs
  assert.deepEqual([outcome, committed], ['unknown', true])
})

test('progress and failures add up over calls that follow each other or overlap', async (t) => {
  const { fleet, hooks, status } = stageBilling(t)
  hooks.run = async (bill) => {
    const error = await bill().catch((error) => error)
    await Promise.allSettled([bill('mail:', [1, 2, 10_002]), bill('sms:', [1, 2])])
    await bill('log:', [1])
    throw error
  }
  await fleet.until(NIGHT + MINUTE)
  const [{ progress, failedSteps }] = (await status()).runs
  assert.deepEqual(progress, { done: 175, skipped: 0, failed: 31, total: 206 })
  assert.deepEqual(
    failedSteps.map(({ steps }) => steps),
    [[...RATES, 'mail:10002'], VAT, CARDS],
  )
})

test('attempts that fail before each() inherit the mark and the list, until one succeeds', async (t) => {
  const alerts = []
  const { fleet, hooks, status, history, leases } = stageBilling(t, { retries: 12, onAlert: (a) => alerts.push(a) })
  hooks.run = (bill, _lease, { attempt }) => (attempt === 1 ? bill() : throwing('the source is down'))
  await fleet.until(NIGHT + HOUR)
  const { runs } = await status()
  assert.deepEqual([runs.length, runs[0].attempt, runs[0].committed, runs[0].failedSteps], [10, 13, true, GROUPS])
  assert.deepEqual(alerts[0].failedSteps, GROUPS)
  assert.match(await history(), /from an attempt before the run that started.*\nmessage +the source is down/s)
  hooks.item = () => {}
  const { run } = await fleet.env.runUntil(leases.triggerJob('job', { plannedAt: new Date(NIGHT), waitMs: MINUTE }))
  assert.deepEqual([run.outcome, run.committed, run.failedSteps], ['succeeded', undefined, undefined])
  assert.doesNotMatch(await history(), /failed items|exchange rate/)
})

test('items that a later attempt has committed are no longer listed, although it then fails', async (t) => {
  const alerts = []
  const { fleet, hooks, status, history } = stageBilling(t, { retries: 2, onAlert: (alert) => alerts.push(alert) })
  hooks.run = async (bill, _lease, { attempt }) => {
    if (attempt === 2) hooks.item = () => {}
    if (attempt < 3) await bill()
    throwing('the summary was not sent')
  }
  await fleet.until(NIGHT + HOUR)
  const { runs } = await status()
  assert.deepEqual([runs.map((run) => run.failedSteps), runs[0].committed], [[[], [], GROUPS], true])
  assert.deepEqual([alerts.length, alerts[0].failedSteps], [1, undefined])
  assert.doesNotMatch(await history(), /failed items|exchange rate/)
})

test('a failure is recorded although the environment cannot be listed', async (t) => {
  const { fleet, status } = stageBilling(t)
  const { env } = process
  process.env = new Proxy(env, { ownKeys: () => throwing('Requires env access') })
  await fleet.until(NIGHT + MINUTE).finally(() => Object.assign(process, { env }))
  const [{ outcome, failedSteps }] = (await status()).runs
  assert.deepEqual([outcome, failedSteps], ['failed', GROUPS])
})

test('causes are told apart by code, status and innermost message, and otherwise by their place', async (t) => {
  const word = (id: number) => String(id).replace(/\d/g, (digit) => 'abcdefghij'[digit])
  for (const [fail, expected] of [
    [(id) => throwing(`HTTP ${id % 4 ? 503 : 404} for ${randomUUID()}0`), [150, 50]],
    [(id) => throwing('refused', { code: id % 4 ? 'A' : 'B' }), [150, 50]],
    [(id) => throwing(`billing ${word(id)}`, { cause: new Error(id % 4 ? 'timeout' : 'reset') }), [150, 50]],
    [(id) => (id % 4 ? throwing(`no user ${word(id)}`) : Promise.reject(new Error(word(id)))), [150, 50]],
    [(id) => throwing(word(id % 10)), [...Array(7).fill(20), 60]],
    [(id) => Promise.reject(id % 4 ? undefined : Object.create(null)), [150, 50]],
  ] as const) {
    const { fleet, hooks, status } = stageBilling(t)
    hooks.item = fail
    await fleet.until(NIGHT + MINUTE)
    const [{ failedSteps, committed }] = (await status()).runs
    assert.deepEqual([failedSteps.map(({ count }) => count), committed], [expected, undefined], String(fail))
  }
})

test('long lists give way before runs do, in the history and the archive', async (t) => {
  const { fleet, hooks, status, history } = stageBilling(t)
  hooks.run = (bill) => bill('顧客番号-', CUSTOMERS.slice(0, 60))
  hooks.item = (id) => throwing('失敗'.repeat(200 + (id % 3)), { code: `E${id % 3}` })
  await fleet.until(NIGHT + 104 * DAY + HOUR)
  const { runs, recent } = await status()
  assert.deepEqual([runs.length, recent.length, runs[0].failedSteps.length], [10, 100, 3])
  assert.match(await history(), /for the other steps, see the host's log/)
  assert.match(fleet.messages.at(-1), /顧客番号-10059/)
})

test("users' text stays text", async (t) => {
  const { fleet, hooks, page, history } = stageBilling(t)
  const text = '<img src=x>\n\x1b[2J'
  hooks.run = (bill) => bill('<i>', [1])
  hooks.item = () => throwing(text, { name: text })
  await fleet.until(NIGHT + MINUTE)
  assert.match(await page(), /1 × &#60;img.*&#60;i&#62;1/s)
  assert.doesNotMatch(await page(), /<img src=x|<i>/)
  assert.ok(!(await history()).includes('\x1b'))
  assert.doesNotMatch(fleet.messages.at(-1), /\n\S/)
})

test('a batch writes its history once more than other jobs, which store nothing new', async (t) => {
  const writesOf = async (run) => {
    const { fleet, hooks } = stageBilling(t)
    const written = []
    Object.assign(hooks, { run, item: (id, _lease, self) => id === 10_100 && self.sleep(2 * SECOND) })
    await fleet.until(NIGHT - SECOND)
    fleet.intercept = ({ method, args }) => method === 'writeRecord' && written.push(args[1].value)
    await fleet.until(NIGHT + 10 * SECOND)
    return written.filter((value) => value.startsWith('{"history"'))
  }
  const [batch, plain] = [await writesOf((bill) => bill()), await writesOf(() => {})]
  assert.deepEqual([batch.length, plain.length], [3, 2])
  assert.doesNotMatch(plain.join(), /committed|failedSteps/)
})

test("recordErrors stores neither Drizzle's parameters nor a secret of the environment", async (t) => {
  const token = `${randomUUID()}/+`
  Object.assign(process.env, { BILLING_API_TOKEN: `${token}\n`, SHORT_PASSWORD: 'insert' })
  t.after(() => ['BILLING_API_TOKEN', 'SHORT_PASSWORD'].map((name) => delete process.env[name]))
  const query = () => throwing('Failed query: insert $1\nparams: row\nvalue', { cause: new Error('duplicate key') })
  const request = () => throwing(`curl -H "Bearer ${token}" /rates?k=${encodeURIComponent(token)} failed`)
  for (const [fail, expected] of [
    [query, /Failed query: insert \$1\ncaused by: duplicate key$/],
    [() => throwing(JSON.stringify({ reason: 'Failed query: insert $1\nparams: value' })), /insert \$1$/],
    [() => Promise.reject({ reason: new Error('Failed query: insert $1\nparams: value') }), /insert \$1$/],
    [request, /Bearer \*\*\*" \/rates\?k=\*\*\* failed$/],
  ] as const)
    for (const place of ['run', 'item']) {
      const { fleet, hooks, status } = stageBilling(t)
      hooks[place] = fail
      await fleet.until(NIGHT + MINUTE)
      const job = await status()
      assert.match(job.lastFailure.message, expected)
      assert.doesNotMatch(JSON.stringify(job), new RegExp(`params|value|${token.slice(0, 8)}`))
    }
})

test('a job can be triggered straight after schedule(), also if once() has run it before', async () => {
  for (const hasHistory of [false, true]) {
    const fleet = createFleet('2030-01-01T01:00Z')
    const replica = fleet.replica()
    if (hasHistory) await fleet.env.runUntil(replica.leases.once('job', { slot: 'first' }, () => {}))
    replica.schedule({ cron: '30 2 * * *' })
    const { outcome } = await fleet.env.runUntil(replica.leases.triggerJob('job', { waitMs: MINUTE }))
    assert.equal(outcome, 'succeeded')
    const askedAt = fleet.now()
    await assert.rejects(fleet.env.runUntil(replica.leases.triggerJob('other')), { code: 'ERR_LEASE_NO_JOB' })
    assert.ok(fleet.now() - askedAt < SECOND)
  }
})
