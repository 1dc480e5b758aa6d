/** Passes odd text as key, label, slot, reason and error, and reads everything that holdfast then writes for people. */
import assert from 'node:assert/strict'
import { describe, test } from 'node:test'
import { formatHoldingDetails, formatHoldingTable } from '../../../src/cli/output/holdings.js'
import { formatHistory, formatJobTable } from '../../../src/cli/output/jobs.js'
import { parse } from '../../../src/cli/parser/args.js'
import { findCommand } from '../../../src/cli/parser/commands.js'
import { resolveTarget } from '../../../src/cli/stores/target.js'
import { fetchDashboard } from '../../../src/dashboard/index.js'
import { keyCommand } from '../../../src/display/shell.js'
import { createLeases, FenceScopeError, StaleFenceError } from '../../../src/index.js'
import { schedule } from '../../../src/jobs/schedule/index.js'
import { memoryStore } from '../../../src/stores/memory.js'
import { encodeName } from '../../../src/stores/postgres/session/session-name.js'
import { redactText } from '../../../src/util/redact.js'
import { SeededRandom } from '../../../src/verification/simulation/random.js'
import { until } from '../../support/waiting/until.js'

/** The tilde cannot occur in a random ID or a hash, which the output also contains. */
const PASSWORD = 'Q~'.repeat(16)
const URLS = [
  `postgres://app:${PASSWORD}@db/orders`,
  `redis://:${PASSWORD}@cache:6379`,
  `amqp://app:a@${PASSWORD}@queue`,
  `mysql://db/orders?password=${PASSWORD}`,
]
const PIECES = [
  ...'\0\t\r\x07\x7f\x85\x9b\u2028\u202e\'"\\%…😀',
  ...['\x1b[2J', '\nFORGED', '\r\nFORGED', '<b>', '$&', ' '.repeat(40), 'x'.repeat(20), 'x'.repeat(40)],
]

/** At most 255 bytes, like a label. A URL often lies across the 64th character, where the history cuts a name. */
function oddText(random: SeededRandom): string {
  const pick = (list: string[]) => list[Math.floor(random.next() * list.length)]
  const pieces = () => pick(PIECES) + pick(PIECES)
  return random.next() < 0.3 ? `a${pieces()}${pieces()}` : `${pieces()} ${pick(URLS)} ${pieces()}`
}

function assertHarmless(where: string, text: string, isMultiline = false): void {
  const raw = /[\p{Cc}\u2028\u202e]|^FORGED|Q~|Q%7E/mu.exec(isMultiline ? text.replace(/\n(?!FORGED)/g, ' ') : text)
  if (raw) assert.fail(`${where}: ${JSON.stringify(text.slice(Math.max(0, raw.index - 100), raw.index + 40))}`)
}

const rejection = (promise) =>
  promise.then(
    () => assert.fail('it did not reject'),
    (error) => error,
  )

for (let seed = 1; seed <= 20; seed++)
  test(`errors and warnings contain no control character or password (seed ${seed})`, async (t) => {
    const random = new SeededRandom(seed)
    const [key, label, other] = Array.from({ length: 3 }, () => oddText(random))
    const warnings = []
    const store = memoryStore()
    const leases = createLeases(store, { label, onWarning: (warning) => warnings.push(warning) })
    const failure = () => Promise.reject(new Error(other))
    const broken = createLeases(Object.assign(memoryStore(), { acquire: failure }), { onWarning() {} })
    t.after(() => Promise.all([leases.close(), broken.close()]))
    const once = { waitMs: 0 }
    const lock = leases.readWrite(key)
    const errors = [
      ...(await lock.read.run(async () => [await rejection(lock.write.acquire({ waitMs: 5 }))])),
      ...(await lock.write.run(async () => [await rejection(lock.read.acquire(once))])),
      await leases.semaphore(key, { limit: 1 }).run(() => rejection(leases.semaphore(key, { limit: 1 }).acquire(once))),
      await leases.runAll([key], (group) => rejection((async () => group.get(other))())),
      await rejection(leases.triggerJob(key)),
      await rejection(broken.acquire(key, once)),
      await rejection(leases.acquire(key, { ttlMs: other })),
      await rejection(leases.acquire(key, { [other]: 1 })),
      await rejection((async () => schedule(leases, key, { cron: other }, () => {}))()),
      await rejection((async () => schedule(leases, key, { cron: `@every ${other}` }, () => {}))()),
      await rejection((async () => schedule(leases, key, { cron: `TZ=${other} * * * * *` }, () => {}))()),
      new StaleFenceError({ resource: other, key, presented: 1n, current: 2n }),
      new FenceScopeError({ resource: key, presented: label, current: other }),
    ]
    errors.push(await rejection(leases.run(key, () => (async function* () {})())))
    const job = schedule(leases, key, { cron: '@yearly', timeZone: 'UTC' }, () => {})
    errors.push(await rejection((async () => schedule(leases, key, { cron: '@yearly' }, () => 1))()))
    await job.stop()
    await leases.once(key, { slot: 'a' }, async () => {
      errors.push(await rejection(leases.tryRun(key, assert.fail)))
      // A call that the job does not await gets a warning, which names the key.
      await new Promise((done) =>
        setImmediate(() =>
          leases
            .tryRun(key, assert.fail)
            .catch(() => {})
            .finally(done),
        ),
      )
    })
    const lease = await leases.acquire(key)
    errors.push(await rejection(lease.renew(3_600_000)))
    const held = await rejection(leases.acquire(key, once))
    assert.deepEqual([held.key, held.holder], [key, label])
    errors.push(held, await rejection(leases.acquireAll([key, other], once)))
    await leases.revoke(key, { force: true })
    await lease.renew().catch(() => {})
    errors.push(lease.signal.reason)
    await lease.release()
    for (const { message } of errors) assertHarmless('error', message)
    assert.ok(warnings.length > 0)
    for (const { code, message } of warnings) assertHarmless(code, message)
  })

describe('a failed job', { concurrency: true }, () => {
  for (let seed = 1; seed <= 20; seed++)
    test(`warnings, listings and pages contain no control character or password (seed ${seed})`, async (t) => {
      const random = new SeededRandom(seed)
      const [key, label, slot, reason, by, message] = Array.from({ length: 6 }, () => oddText(random))
      const warnings = []
      const store = memoryStore()
      const leases = createLeases(store, { label, onWarning: (warning) => warnings.push(warning) })
      t.after(() => leases.close())
      const error = Object.assign(new Error(message + ' '.repeat(20_000), { cause: reason }), { code: by })
      const fail = () => Promise.reject(error)
      await rejection(leases.once(key, { slot, recordErrors: true }, fail))
      schedule(leases, key, { cron: '* * * * * *', recordErrors: true }, fail)
      const read = () => leases.history(key, { details: true })
      await until('it has failed', async () => warnings.some(({ code }) => code === 'HOLDFAST_SCHEDULE_ERROR'))
      await using _held = await leases.acquire(key)
      await leases.triggerJob(key, { by })
      await leases.pauseJob(key, { by, reason })
      const [job, holding, wall] = [await read(), await leases.inspect(key), Date.now()]

      for (const warning of warnings) assertHarmless(warning.code, warning.message, true)
      for (const width of [null, 80]) {
        assertHarmless('jobs', formatJobTable([job], wall, width), true)
        assertHarmless('history', formatHistory(job, [], wall, width), true)
        assertHarmless('ls', formatHoldingTable([holding], width), true)
      }
      const state = { holding, readers: [], permits: [] }
      const target = resolveTarget(parse(findCommand('ls'), ['--store=sqlite:/a.db']))
      assertHarmless('show', formatHoldingDetails(key, state, target, store, wall), true)
      const handler = fetchDashboard(leases, { canRead: 'checked-by-server', authorize: () => true })
      for (const query of [{}, { view: 'leases' }, { lease: key }, { job: key }, { job: key, confirm: 'resume' }]) {
        let response: Response
        await until('the dashboard has read the store', async () => {
          response = await handler(new Request(`http://localhost/?${new URLSearchParams(query)}`))
          return response.status !== 503
        })
        assert.equal(response.status, 200)
        // A link or a form has to name the exact key, and the box with an error's message keeps its lines.
        const page = (await response.text())
          .replace(/(?:href|action)="\?[^"]*"|name="encoded-\w+" value="[^"]*"/g, '')
          .replace(/<pre[^<]*/g, (box) => box.replaceAll('\n', ' '))
        assertHarmless(`the page ${Object.keys(query)}`, page, true)
      }
    })
})

test('a password is masked wherever a name was cut', () => {
  for (const url of URLS)
    for (let length = 1; length < url.length; length++) {
      assert.doesNotMatch(redactText(`run on ${url.slice(0, length)}… failed`), /Q/)
      assert.doesNotMatch(Buffer.from(encodeName(`${'x'.repeat(62 - length)} ${url}`).slice(1), 'hex').toString(), /Q/)
    }
  for (const text of ['https://example.com:8443/a/long/pa…', 'redis://***@cache:63…', 'scheme://host:port/…'])
    assert.equal(redactText(text), text)
})

test('no suggested command names another key', () => {
  assert.match(keyCommand('revoke', 'tenant\0report', []), /^# [\w ]+$/)
  assert.match(keyCommand('revoke', 'tenant', ['--namespace=a\0b']), /^# [\w ]+$/)
  for (const key of [URLS[0], 'password=a']) assert.equal(keyCommand('revoke', key, []), 'holdfast revoke YOUR_KEY')
})
