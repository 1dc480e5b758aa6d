import assert from 'node:assert/strict'
import { subscribe, unsubscribe } from 'node:diagnostics_channel'
import { test } from 'node:test'
import { Registry } from 'prom-client'
import { coreOf } from '../../../src/core/lease.js'
import { createLeases, StoreError, sleep } from '../../../src/index.js'
import { prometheus } from '../../../src/integrations/metrics/index.js'
import { openTelemetry } from '../../../src/integrations/opentelemetry/index.js'
import { HistoryRecord } from '../../../src/jobs/history/record.js'
import { schedule } from '../../../src/jobs/schedule/index.js'
import { memoryStore } from '../../../src/stores/memory.js'
import { testLeases } from '../../../src/verification/testing/index.js'
import { onFixture } from '../../support/core/fixture.js'
import { createFleet, DAY, HOUR, SECOND } from '../../support/simulation/fleet.js'

const nothing = () => {}
const fail = () => Promise.reject(new RangeError('secret'))
const isHistory = (name: string) => name.endsWith('#holdfast-history')
const outcomes = (status) => status?.runs.map(({ outcome }) => outcome)

async function collect(items) {
  const list = []
  for await (const item of items) list.push(item)
  return list
}

test('the last ten runs are kept, with the last success and the attempts of a slot', async () => {
  await using clock = testLeases()
  const { leases, other, advance } = clock
  assert.equal(await other.history('job'), null)
  await leases.once('job', { everyMs: HOUR }, () => advance(5 * SECOND))
  const [start, end] = [new Date('2030-01-01T00:00:00Z'), new Date('2030-01-01T00:00:05Z')]
  const run = { slot: start, outcome: 'succeeded', label: 'test', attempt: 1, startedAt: start, endedAt: end }
  const status = { key: 'job', schedule: { everyMs: HOUR }, state: 'ok', runs: [run], lastSuccessAt: end }
  assert.deepEqual(await other.history('job'), status)
  for (let count = 0; count < 12; count++) await assert.rejects(leases.once('job', { slot: 'a', retry: true }, fail))
  const { state, runs, lastSuccessAt } = await other.history('job')
  assert.deepEqual([state, lastSuccessAt, runs[0].error], ['failed', end, 'RangeError'])
  assert.deepEqual(
    runs.map(({ attempt }) => attempt),
    [12, 11, 10, 9, 8, 7, 6, 5, 4, 3],
  )
  await assert.rejects(leases.once('job', { slot: 'b' }, () => Promise.reject('secret')))
  assert.doesNotMatch(JSON.stringify(await other.history('job')), /secret/)
})

test('a skipped call shows the outcome of the slot, also as JSON and after spreading', async () => {
  await using clock = testLeases()
  const { leases, other, advance, lose } = clock
  await assert.rejects(leases.once('job', { slot: 'a' }, fail))
  const done = await other.once('job', { slot: 'a', retry: false }, nothing)
  for (const result of [done, { ...done }, JSON.parse(JSON.stringify(done))])
    assert.deepEqual(result, { ran: false, reason: 'done', outcome: 'failed' })
  const losing = leases.once('job', { slot: 'b' }, async () => {
    await advance(0)
    assert.equal((await other.once('job', { slot: 'b' }, nothing)).outcome, 'running')
    assert.equal((await other.history('job')).state, 'running')
    await lose('job')
  })
  await assert.rejects(losing, { code: 'ERR_LEASE_LOST' })
  await advance(0)
  assert.deepEqual(outcomes(await other.history('job')), ['lost', 'failed'])
})

test('jobs() lists by prefix and namespace, and clearing keeps the slots', async () => {
  const store = memoryStore()
  await using leases = createLeases(store, { namespace: 'a' })
  await using elsewhere = createLeases(store, { namespace: 'a"b' })
  for (const key of ['b', 'a%', 'a_', 'ä']) await leases.once(key, { slot: 'x' }, nothing)
  await elsewhere.once('a', { slot: 'x' }, nothing)
  await leases.once('plain', { slot: 'x', history: false }, nothing)
  const keys = async (prefix = '') => (await collect(leases.jobs(prefix))).map(({ key }) => key)
  assert.deepEqual([await keys(), await keys('a%'), await keys('ä')], [['a%', 'a_', 'b', 'ä'], ['a%'], ['ä']])
  assert.deepEqual((await leases.history('plain')).runs, [{ slot: null, outcome: 'unrecorded' }])
  const cleared = [await leases.clearHistory('b'), await leases.clearHistory('b'), await leases.clearHistory('none')]
  assert.deepEqual([cleared, await leases.history('b'), await keys('b')], [[true, false, false], null, []])
  assert.equal((await leases.once('b', { slot: 'x' }, nothing)).reason, 'done')
  await leases.once('b', { slot: 'y' }, nothing)
  assert.deepEqual(outcomes(await leases.history('b')), ['succeeded'])
})

test('only overdueAfterMs makes a job overdue and keeps it beyond retainMs, even after a manual run', async () => {
  await using clock = testLeases()
  const { leases, advance } = clock
  await leases.once('plain', { everyMs: DAY }, nothing)
  await leases.once('watched', { everyMs: DAY, overdueAfterMs: 3 * DAY }, nothing)
  const states = async () => (await collect(leases.jobs())).map(({ state }) => state)
  await advance(2 * DAY)
  await assert.rejects(leases.once('watched', { slot: 'manual' }, fail))
  assert.deepEqual(await states(), ['ok', 'failed'])
  await advance(2 * DAY)
  assert.deepEqual(await states(), ['ok', 'overdue'])
  await advance(400 * DAY)
  assert.deepEqual(await states(), ['overdue'])
  await leases.once('watched', { everyMs: DAY }, nothing)
  assert.deepEqual(await states(), ['ok'])
})

test('with timeZone, a daily job at 01:30 in Berlin runs on every local day', async () => {
  await using clock = testLeases({ now: new Date('2027-03-27T00:30Z') })
  const options = { everyMs: DAY, timeZone: 'Europe/Berlin' }
  for (const hours of [24, 23, 0]) {
    assert.equal((await clock.leases.once('job', options, nothing)).ran, true)
    await clock.advance(hours * HOUR)
  }
  await clock.advance(22 * HOUR)
  assert.equal((await clock.leases.once('job', options, nothing)).reason, 'done')
  const { schedule, runs } = await clock.leases.history('job')
  assert.deepEqual([schedule, runs[0].slot], [options, new Date('2027-03-29T00:00Z')])
  for (const [bad, message] of [
    [{ ...options, everyMs: HOUR }, /everyMs must be whole days \(a multiple of 86400000 milliseconds/],
    [{ everyMs: DAY, overdueAfterMs: HOUR }, /overdueAfterMs must be at least everyMs/],
    [{ ...options, timeZone: 'Berlin' }, /IANA name/],
    [{ slot: 'a', timeZone: 'UTC' }, /requires everyMs/],
    [{ slot: 'a', history: false, overdueAfterMs: 1 }, /requires the history/],
    [{ slot: 'a', overdueAfterMs: '1d' }, /overdueAfterMs must be/],
  ])
    await assert.rejects(clock.leases.once('job', bad, nothing), message)
})

test('the longest key, expression, label, slot and error fit the record', async () => {
  const [key, text] = ['\u0001'.repeat(1_024), '\u0001'.repeat(255)]
  await using clock = testLeases({ namespace: text, label: text })
  const error = Object.assign(new Error(), { name: text })
  for (const n of [0, 1, 2, 3, 4]) {
    const cron = `${'1,'.repeat(251)}1${n} 0 1 1 *`
    schedule(clock.leases, key, { cron, timeZone: 'America/Argentina/ComodRivadavia' }, nothing)
    await clock.advance(SECOND)
    await assert.rejects(clock.leases.once(key, { slot: text + n }, () => Promise.reject(error)))
  }
  const [status] = await collect(clock.leases.jobs())
  assert.deepEqual([status.key, new Set(outcomes(status))], [key, new Set(['failed'])])
  assert.equal((await clock.leases.once(key, { slot: `${text}4`, retry: false }, nothing)).outcome, 'failed')
})

test('long expressions give way to the latest run, and never exceed the size of a record', () => {
  const [text, time] = ['\u0001'.repeat(64), Date.UTC(2030, 0)]
  const record = new HistoryRecord('\u0001'.repeat(1_024), [])
  const confirmed = { at: time, since: time, by: time, idlePollMs: time, jitterMs: time, queued: [time, 1e6] }
  const times = { since: time, through: time, next: time, due: time, laterDue: time, confirmed }
  for (const digit of '1234') record.register({ cron: digit.repeat(512), timeZone: 'z'.repeat(32), ...times }, time)
  const encode = () => record.encode('\u0001'.repeat(255), time)
  assert.deepEqual([encode().length <= 8_192, record.schedules.length], [true, 4])
  record.putRun({ slot: text, attempt: 1, outcome: 'failed', label: text, error: text }, time)
  const { runs, schedules } = JSON.parse(encode())
  assert.deepEqual([encode().length <= 8_192, runs.length, schedules[0].cron[0]], [true, 1, '4'])
})

test('the values of a quorum merge in any order, and an old copy cannot undo clearing', () => {
  const write = (values: string[], change) => {
    const record = new HistoryRecord('job', values)
    change(record)
    return record.encode('default', 0)
  }
  // The clocks of the writers run backwards.
  const run = { slot: 1, attempt: 1, startedAt: 900 }
  const started = write([], (record) => record.putRun({ ...run, outcome: 'running' }, 900))
  const ended = write([started], (record) => record.putRun({ ...run, outcome: 'succeeded' }, 800))
  const cleared = write([ended], (record) => record.clear({ retainMs: 0, begun: () => [] }, 700))
  const later = write([cleared], (record) => record.putRun({ ...run, slot: 2, outcome: 'failed' }, 600))
  for (const [values, expected] of [
    [[started, ended], ['succeeded']],
    [[started, cleared], []],
    [[ended, later], ['failed']],
  ])
    for (const each of [values, values.toReversed()])
      assert.deepEqual(outcomes(new HistoryRecord('job', each)), expected)
})

test('a damaged history does not stop the job, is reported, and can be cleared', async () => {
  const warnings = []
  await using leases = createLeases(memoryStore(), { onWarning: ({ code }) => warnings.push(code) })
  const store = (key: string, value: string) =>
    leases.run(`${key}#holdfast-history`, (lease) => coreOf(lease).writeRecord({ value, retainMs: DAY }))
  await store('job', '{"history":1,"namespace":"default","key":"job"}')
  await store('newer', '{"history":2}')
  for (const slot of ['a', 'b']) assert.equal((await leases.once('job', { slot }, nothing)).ran, true)
  assert.deepEqual(warnings, ['HOLDFAST_HISTORY'])
  await assert.rejects(leases.history('job'), /damaged; clear the history/)
  assert.deepEqual(
    (await collect(leases.jobs())).map(({ key, state, problem }) => [key, state, problem]),
    ['(unknown key)', 'job'].map((key) => [key, 'failed', 'unreadable']),
  )
  await assert.rejects(leases.clearHistory('newer'), /a newer version/)
  assert.deepEqual([await leases.clearHistory('job'), await leases.history('job')], [true, null])
})

test('history costs two round trips before the work, one or three after it, and none on a skip', async () => {
  const measure = async (history: boolean, workMs: number) => {
    const fleet = createFleet('2030-01-01', { roundTripMs: 100 })
    const { leases, sleep } = fleet.replica()
    const calls = []
    fleet.intercept = ({ method, name }) => void (isHistory(name) && calls.push(method))
    const trips = async () => {
      const from = fleet.now()
      let before = 0
      const work = () => {
        before = fleet.now() - from
        return workMs > 0 && sleep(workMs)
      }
      await fleet.env.runUntil(leases.once('job', { slot: 'a', history }, work))
      const total = fleet.now() - from - (before && workMs)
      await fleet.env.runUntil(sleep(SECOND))
      return [before / 100, total / 100, calls.splice(0).join()]
    }
    return [await trips(), await trips()]
  }
  assert.deepEqual(await measure(false, 0), [
    [3, 4, ''],
    [0, 3, ''],
  ])
  const skip = [0, 3, 'peekRecord']
  assert.deepEqual(await measure(true, 0), [[5, 7, 'acquire,readRecord,writeRecord,writeRecord,release'], skip])
  assert.deepEqual(await measure(true, 500), [[5, 7, 'acquire,readRecord,writeRecord,writeRecord,release'], skip])
  const twice = 'acquire,readRecord,writeRecord,release'
  assert.deepEqual(await measure(true, 3_000), [[5, 9, `${twice},${twice}`], skip])
})

test('a short job releases its key once its end is recorded, and never appears to have died', async () => {
  for (const workMs of [0, 150, 250, 450]) {
    const fleet = createFleet('2030-01-01', { roundTripMs: 100 })
    const [{ leases, sleep }, observer] = [fleet.replica(), fleet.replica()]
    const from = fleet.now()
    let releasedAfter = 0
    fleet.intercept = ({ method, name }) => {
      if (method === 'release' && name === 'job') releasedAfter = fleet.now() - from
    }
    const sights = Array.from({ length: 40 }, (_, i) =>
      observer.sleep(i * 30).then(() => observer.leases.history('job')),
    )
    await fleet.env.runUntil(leases.once('job', { slot: 'a' }, () => sleep(workMs)))
    assert.deepEqual(outcomes(await fleet.env.runUntil(leases.history('job'))), ['succeeded'])
    const seen = (await fleet.env.runUntil(Promise.all(sights))).flatMap((status) => outcomes(status) ?? [])
    assert.ok(seen.includes('succeeded') && !seen.includes('unknown'), seen.join())
    assert.ok(releasedAfter <= 650 + workMs, `${releasedAfter}`)
  }
})

test('a history that hangs or fails delays one run briefly, and fails none', async () => {
  for (const fault of [() => new Promise(nothing), () => Promise.reject(new StoreError('denied', 'none'))]) {
    const fleet = createFleet('2030-01-01', { roundTripMs: 100 })
    const { leases } = fleet.replica()
    fleet.intercept = ({ name }) => isHistory(name) && fault()
    const durations = []
    for (const slot of ['a', new Date(1), new Date(2), 'b']) {
      const from = fleet.now()
      const result = await fleet.env.runUntil(leases.once('job', { slot, maxHoldMs: 500 }, () => slot))
      assert.equal(result.value, slot)
      durations.push(fleet.now() - from)
      await fleet.env.advance(SECOND)
    }
    assert.ok(durations[0] < 2_200 && durations[1] <= 400 && durations[2] <= 400, String(durations))
    // A name needs one more request, which marks its success in the slot record.
    assert.ok(durations[3] <= 500, String(durations))
    await fleet.env.runUntil(leases.close())
    assert.deepEqual(fleet.warnings, ['HOLDFAST_HISTORY'])
  }
})

test('maxHoldMs does not end a lease while the end of its work is being recorded', async () => {
  const fleet = createFleet('2030-01-01', { roundTripMs: 100 })
  const losses = []
  const { leases, sleep } = fleet.replica({
    lockDelayMs: 5 * SECOND,
    observe: ({ type }) => type === 'lost' && losses.push(type),
  })
  await fleet.env.runUntil(leases.once('job', { slot: 'a', maxHoldMs: 500 }, () => sleep(480)))
  assert.deepEqual([losses, await fleet.env.runUntil(leases.inspect('job'))], [[], null])
})

test('after a write whose outcome is unknown, the next value uses a new lease', async () => {
  const fleet = createFleet('2030-01-01')
  const { leases, sleep } = fleet.replica()
  const owners = []
  fleet.intercept = ({ method, name, args }) =>
    method === 'writeRecord' && isHistory(name) && owners.push(args[0].owner) === 1 && 'lose-reply'
  await fleet.env.runUntil(leases.once('job', { slot: 'a' }, () => sleep(SECOND)))
  assert.deepEqual([owners.lastIndexOf(owners[0]), await fleet.outcomes()], [0, ['succeeded']])
})

onFixture(
  'reading never shows a success as unknown, and writes nothing',
  async ({ env, leases, others, store, runUntil }) => {
    const running = others.once('job', { slot: 'a' }, () => sleep(env.clock, 100))
    await env.advance(90)
    store.delayRequests(50, 'inspect')
    const [status] = await runUntil(Promise.all([leases.history('job'), running, collect(leases.jobs())]))
    assert.deepEqual([outcomes(status), store.count('acquire'), store.count('renew')], [['succeeded'], 0, 0])
  },
)

onFixture('the lease on the history is invisible, and works while close() drains', async (fixture) => {
  const { env, leases, others, events, ownerOf, runUntil } = fixture
  const published = []
  const onMessage = ({ key }) => published.push(key)
  subscribe('holdfast:acquired', onMessage)
  const running = leases.once('job', { slot: 'a' }, () => sleep(env.clock, 5_000))
  await env.advance(10)
  assert.notEqual(ownerOf('job#holdfast-history'), null)
  assert.deepEqual([(await collect(others.list())).map(({ key }) => key), leases.heldKeys()], [['job'], ['job']])
  await runUntil(Promise.all([leases.close({ drainMs: 60_000 }), running]))
  unsubscribe('holdfast:acquired', onMessage)
  assert.deepEqual([published, new Set(events.map(({ key }) => key))], [['job'], new Set(['job'])])
  assert.deepEqual([outcomes(await others.history('job')), ownerOf('job#holdfast-history')], [['succeeded'], null])
})

test('a custom store without the new methods keeps once(), and refuses the rest clearly', async () => {
  const store = memoryStore()
  const custom = new Proxy(store, {
    get: (_, name) =>
      ['peekRecord', 'listRecords'].includes(name) ? undefined : (store[name]?.bind?.(store) ?? store[name]),
  })
  await using leases = createLeases(custom, { onWarning: assert.fail })
  const once = () => leases.once('job', { slot: 'a' }, nothing)
  assert.deepEqual([(await once()).ran, (await once()).reason], [true, 'done'])
  const refusal = { code: 'ERR_LEASE_UNSUPPORTED', message: /needs the store methods/ }
  for (const call of [leases.history('job'), leases.jobs().next(), leases.clearHistory('job')])
    await assert.rejects(call, refusal)
  assert.throws(() => schedule(leases, 'job', { cron: '@daily' }, nothing), refusal)
})

test('Prometheus counts outcomes, and shows the last success and whether a job is overdue', async () => {
  await using clock = testLeases({ onWarning: nothing })
  const registry = new Registry()
  prometheus(clock.leases, registry)
  const lines = async () =>
    (await registry.metrics()).split('\n').filter((line) => /^holdfast_job_(?!duration).* [^0]/.test(line))
  schedule(clock.leases, 'job', { cron: '@hourly', catchUpMs: SECOND }, nothing)
  await assert.rejects(clock.leases.once('entity', { slot: 'a' }, fail))
  await clock.leases.once('entity', { slot: 'a', retry: false }, nothing)
  await clock.advance(1.5 * HOUR)
  const blocker = await clock.hold('job', { ttlMs: DAY })
  assert.match(await registry.metrics(), /^holdfast_job_overdue\{key="job"\} 0$/m)
  await clock.advance(HOUR)
  assert.deepEqual(await lines(), [
    ...['succeeded', 'failed', 'missed', 'skipped'].map((outcome) => `holdfast_job_runs_total{outcome="${outcome}"} 1`),
    `holdfast_job_last_success_timestamp_seconds{key="job"} ${Date.UTC(2030, 0, 1, 1) / 1000}`,
    'holdfast_job_overdue{key="job"} 1',
  ])
  await blocker.release()
  await clock.other.pauseJob('job', { forMs: HOUR })
  await clock.advance(10 * SECOND)
  assert.deepEqual((await lines()).slice(5), ['holdfast_job_paused{key="job"} 1'])
  await clock.advance(HOUR)
  assert.match(await registry.metrics(), /^holdfast_job_paused\{key="job"\} 0$/m)
})

test('both integrations record the seconds of each run, and nothing for a skip', async () => {
  await using clock = testLeases()
  const [registry, seconds] = [new Registry(), []]
  prometheus(clock.leases, registry)
  const meter = {
    createCounter: () => ({ add: nothing }),
    createHistogram: (name) => ({ record: (value) => name === 'holdfast_job_duration_seconds' && seconds.push(value) }),
    createObservableGauge: () => ({ addCallback: nothing }),
  }
  openTelemetry(clock.leases, { meter })
  for (const slot of ['a', 'a']) await clock.leases.once('job', { slot }, () => clock.advance(2 * SECOND))
  await assert.rejects(clock.leases.once('job', { slot: 'b' }, fail))
  assert.deepEqual(seconds, [2, 0])
  assert.match(await registry.metrics(), /job_duration_seconds_sum 2\nholdfast_job_duration_seconds_count 2$/m)
})

test('OpenTelemetry spans tell a success, a failure and a skip apart, and carry the slot', async () => {
  await using clock = testLeases()
  const [spans, counts, gauges] = [[], [], {}]
  const startSpan = (name, { attributes }) => {
    const span = { name, ...attributes }
    const setAttributes = (more) => Object.assign(span, more)
    return { setAttributes, setStatus: setAttributes, addEvent: nothing, end: () => spans.push(span) }
  }
  const meter = {
    createCounter: (name) => ({ add: (value, { outcome }) => /job/.test(name) && value > 0 && counts.push(outcome) }),
    createHistogram: () => ({ record: nothing }),
    createObservableGauge: (name) => ({ addCallback: (callback) => Object.assign(gauges, { [name]: callback }) }),
  }
  openTelemetry(clock.leases, { meter, tracer: { startSpan } })
  const slot = new Date('2030-01-01T00:00Z')
  await clock.leases.once('job', { slot, overdueAfterMs: HOUR }, nothing)
  await clock.leases.once('job', { slot }, nothing)
  await assert.rejects(clock.leases.once('job', { slot: 'b' }, fail))
  const holds = spans.filter(({ name }) => name === 'holdfast.hold')
  assert.deepEqual(
    holds.map((span) => [span['holdfast.slot'], span['holdfast.job.outcome'], span.code, span['error.type']]),
    [
      [slot.toISOString(), 'succeeded', undefined, undefined],
      [slot.toISOString(), 'skipped', undefined, undefined],
      ['b', 'failed', 2, 'RangeError'],
    ],
  )
  assert.deepEqual([spans.length, spans[0]['holdfast.slot']], [6, slot.toISOString()])
  await clock.advance(2 * HOUR)
  gauges.holdfast_job_overdue({ observe: (...sample) => counts.push(sample) })
  gauges.holdfast_job_last_run_failed({ observe: (...sample) => counts.push(sample) })
  assert.deepEqual(counts, ['succeeded', 'skipped', 'failed', [1, { key: 'job' }], [1, { key: 'job' }]])
})
