/** Renders every page with a plain word in each input, and then with odd text. Nothing but that word may differ. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { Dashboard } from '../../../src/dashboard/dashboard.js'
import { resolveSettings } from '../../../src/dashboard/options.js'
import { OPERATOR_API } from '../../../src/jobs/operator-api.js'
import { JOBS } from '../../../src/jobs/shared.js'
import { PACKAGE_VERSION } from '../../../src/util/package-version.js'
import { type PageElement, parsePage } from '../../support/dashboard/parse-page.js'

const NOW = Date.parse('2030-01-10T12:00Z')
const PLAIN = 'PLAIN'
/** Each text, and how it is shown if that differs. A character also comes alone, in case a shortcut overlooks it. */
const ODD = [
  ['<'],
  ['>'],
  ['"'],
  ["'"],
  ['&lt;&#60;&x=1'],
  [`""'' x="</title></pre><b><!--&#34;`],
  ['#?+%22%$&$`\\é😀'],
  ['\r\x1b\u202e\u2028', '\\x0d\\x1b\\u202e\\u2028'],
  ['redis://u:hunter2@db redis://db?a=1&password=hunter2', 'redis://***@db redis://db?a=1&password=***'],
]

type Input = (name: string) => string

const day = (date: number) => new Date(Date.UTC(2030, 0, date))
const fresh = (value) => ({ last: { value: { problems: [], lostKeys: [], ...value }, at: NOW, ageMs: 0 } })

function jobsWith(input: Input) {
  const run = { slot: day(9), attempt: 1, startedAt: day(9), endedAt: day(10), label: input('host') }
  const failed = { ...run, outcome: 'failed', error: input('error') }
  const stopped = { ...failed, stoppedBy: input('last stopper') }
  const replica = { label: input('replica'), version: input('version'), state: 'alive', lastContactAt: day(10) }
  const base = { key: input('key'), state: 'failed', schedule: { cron: '0 0 * * *', timeZone: 'UTC' }, runs: [] }
  return [
    {
      problem: 'failed',
      runs: [failed, { ...failed, slot: day(8), stoppedBy: input('stopper'), trigger: { by: input('starter') } }],
      lastFailure: { ...failed, message: input('message'), stack: `${input('frame')}\n${input('next frame')}` },
      recent: [{ outcome: 'failed', at: day(9), durationMs: 5 }],
      replicas: { state: 'present', list: [replica] },
    },
    {
      state: 'paused',
      schedule: undefined,
      runs: [{ ...run, slot: input('slot'), outcome: 'running' }],
      pause: { by: input('pauser'), reason: input('reason'), since: day(9) },
      stop: { by: input('asker'), at: day(9) },
      triggers: [{ by: input('trigger'), plannedAt: day(10), expiresAt: day(11) }],
      detailsError: input('details'),
    },
    {
      problem: 'overdue',
      holder: input('blocker'),
      runs: [{ slot: day(9), outcome: 'missed', count: 2, holder: input('past blocker') }],
    },
    {
      problem: 'conflict',
      schedule: { cron: input('cron'), timeZone: input('zone') },
      otherSchedule: { cron: input('other cron'), timeZone: input('other zone') },
      lastSuccessAt: day(9),
    },
    { state: 'ok', runs: [{ ...run, outcome: 'succeeded', stopAskedBy: input('ignored asker') }] },
    { problem: 'failed', runs: [stopped], lastFailure: stopped },
    { problem: 'unreadable', schedule: undefined, error: input('damage') },
    { isMissing: true, schedule: undefined },
    { isMissing: true, loss: { part: 'pause', mark: { readAt: NOW, pause: { by: input('lost pauser') } } } },
  ].map((job) => ({ ...base, ...job }))
}

/** Returns the status, the query and the data of each page. */
function visitsWith(input: Input) {
  const key = input('key')
  const jobs = jobsWith(input)
  const waiters = [1, 2, 3, 4].map((n) => input(`waiter ${n}`))
  const holding = { key, state: 'held', label: input('holder'), waiters }
  const permit = { ...holding, key: `${key}#holdfast-permit-1`, label: input('permit holder') }
  const problems = [{ message: input('problem') }]
  const [unchecked, lostKeys] = [[{ key: input('unchecked') }], [input('lost key')]]
  const listing = fresh({ items: jobs, unchecked, lostKeys, problems, gap: 'truncated' })
  const confirm = { 'encoded-job': encodeURIComponent(key), reason: input('typed'), 'planned-at': day(9).toJSON() }
  return [
    [200, { show: key, page: key, view: key, asset: key }, listing],
    [200, { q: input('filter') }, listing],
    [200, { q: key, page: 2 }, fresh({ items: [], unchecked: Array(51).fill({ key }) })],
    ...jobs.map((job) => [job.isMissing ? 404 : 200, { job: key, confirm: key }, fresh({ job, holding })]),
    ...['pause', 'rerun'].map((name) => [200, { ...confirm, confirm: name }, fresh({ job: jobs[6] })]),
    [200, { view: 'leases', q: key }, fresh({ items: [holding, permit] })],
    [200, { lease: key }, fresh({ items: [holding] })],
    [503, { lease: key }, { ...fresh({ items: [] }), doubt: { error: input('outage') } }],
    [503, { job: key, action: key }, new Error(input('thrown'))],
    [404, { job: 'outside' }],
  ]
}

/** Replaces the reads of the store, which have real timeouts. */
function respond(input: Input, query, data?, method = 'GET') {
  const texts = { title: input('title'), prefix: input('prefix'), expect: [input('key')], commandArgs: [input('flag')] }
  const leases = { [JOBS]: { version: PACKAGE_VERSION }, [OPERATOR_API]: { async pause() {} } }
  const dashboard = new Dashboard(leases, resolveSettings('test', { ...texts, canRead() {}, authorize() {} }))
  const read = async () => (data instanceof Error ? Promise.reject(data) : data)
  Object.assign(dashboard.snapshots, { job: read, jobs: read, lease: read, leases: read, rows: async () => ({}) })
  const visit = {
    method,
    query: new URLSearchParams(query),
    header: () => 'same-origin',
    canRead: () => true,
    authorize: () => 'ada',
  }
  return dashboard.respond(visit)
}

async function pagesWith(input: Input): Promise<PageElement[]> {
  const elements = []
  for (const [expected, query, data] of visitsWith(input)) {
    const { status, body } = await respond(input, query, data)
    assert.equal(status, expected, body)
    // A confirmation has a random ID, or digests of what it ends.
    elements.push(...parsePage(body.replace(/(request=|seen=|name="seen" value=")[\w-]+/g, '$1ID')))
  }
  return elements
}

function parametersOf(address: string): string[] {
  assert.match(address, /^[?#]/)
  return [...new URL(address, 'http://localhost').searchParams].flat()
}

/** Separates what a visitor sees from what a link or a button sends back, which must be exact. */
function meaningOf({ path, attributes: { href, action, ...attributes }, text }: PageElement) {
  const sent = href || action ? parametersOf(href ?? action) : []
  if (attributes.name === 'encoded-job') return { path, shown: [], sent: [decodeURIComponent(attributes.value)] }
  // A command is also quoted for a shell, and the cause in a list is reflowed.
  const isReworded = path.endsWith('/dd/div/code') || attributes.class === 'cause'
  if (isReworded) assert.doesNotMatch(text, /hunter2|[\p{Cc}\u202e]/u)
  return { path, shown: [isReworded ? '' : text, ...Object.entries(attributes).flat()], sent }
}

const inputs = new Set<string>()
const plainPages = await pagesWith((name) => inputs.add(name) && `(${name} ${PLAIN} )`)
const plain = plainPages.map(meaningOf)

test('control: every input appears on a page', () => {
  const all = JSON.stringify(plainPages)
  for (const name of inputs) assert.ok(all.includes(`(${name} ${PLAIN} )`), name)
  for (const text of ['2 permits in use', 'Previous', 'Confirm', 'Rerun']) assert.ok(all.includes(`"${text}"`), text)
})

for (const [odd, visible = odd] of ODD)
  test(`${visible} in every input changes no element, attribute or address`, async () => {
    const input = (name: string) => `(${name} ${odd} )`
    const put = (texts: string[], word: string) => texts.map((text) => text.replaceAll(PLAIN, () => word))
    const elements = await pagesWith(input)
    assert.equal(elements.length, plain.length)
    for (const [index, { path, shown, sent }] of plain.entries()) {
      const expected = { path, shown: put(shown, visible), sent: put(sent, odd) }
      assert.equal(JSON.stringify(meaningOf(elements[index])), JSON.stringify(expected))
    }
    const { headers } = await respond(input, { job: input('key'), action: 'pause' }, undefined, 'POST')
    assert.deepEqual(parametersOf(headers.location), ['job', input('key'), 'done', 'pause'])
  })

test('text that is long, has several lines or is wholly markup changes no structure either', async () => {
  const shapeOf = ({ path, attributes }: PageElement) => `${path} ${Object.keys(attributes)}`
  for (const odd of ['\n\t<i>"\r\n', `${'x '.repeat(200)}<i>"`]) {
    // A reason that is too long gets another page.
    const elements = await pagesWith((name) => `<b>${name}${name === 'typed' ? odd.slice(-200) : odd}</b>`)
    assert.deepEqual(elements.map(shapeOf), plainPages.map(shapeOf))
  }
})

test('every reply names its type and encoding, and allows no inline or foreign code', async () => {
  const replies = [
    ['text/html', {}, {}],
    ['text/html', { job: 'outside' }],
    ['image/svg+xml', { asset: 'icon' }],
    ['text/plain', {}, {}, 'PUT'],
  ]
  const policy = [
    ...['default-src', 'base-uri', 'frame-ancestors'].map((name) => `${name} 'none'`),
    ...['style-src', 'script-src', 'img-src', 'connect-src', 'form-action'].map((name) => `${name} 'self'`),
  ]
  for (const [type, ...visit] of replies) {
    const { headers } = await respond(String, ...visit)
    assert.equal(headers['content-type'], `${type}; charset=utf-8`)
    assert.equal(headers['x-content-type-options'], 'nosniff')
    assert.deepEqual(headers['content-security-policy'].split('; ').sort(), policy.toSorted())
  }
})
