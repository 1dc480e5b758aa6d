/** When the list may say "No problems". */
import assert from 'node:assert/strict'
import { describe, test } from 'node:test'
import { virtualEnvironment } from '../../../lab/simulation/index.js'
import { LostRecords } from '../../../src/dashboard/lost-records.js'
import { createLeases } from '../../../src/index.js'
import { ownerOf } from '../../../src/jobs/history/format.js'
import { OPERATOR_API } from '../../../src/jobs/operator-api.js'
import { schedule } from '../../../src/jobs/schedule/index.js'
import { memoryServer, memoryStore } from '../../../src/stores/memory.js'
import { PLANNED, RARELY } from '../../support/dashboard/incidents.js'
import { shiftedEnvironment } from '../../support/dashboard/shifted.js'
import {
  ANY_NOTICE,
  fail,
  LOST,
  stageHealthy,
  stageTrouble,
  succeed,
  TROUBLE,
  view,
} from '../../support/dashboard/verdict.js'
import { createFleet } from '../../support/simulation/fleet.js'
import { until } from '../../support/waiting/until.js'

const HOUR_MS = 3_600_000

/** The page reads whichever store `state.store` is, and its clock is `state.ms` ahead. It cannot list `state.lost`. */
function setUp(t, options = {}) {
  const state = { store: memoryStore(), ms: 0, probe: {}, lost: [] as string[] }
  const open = (store, more = {}) => {
    const leases = createLeases(store, { ttlMs: 30_000, onWarning() {}, ...more })
    t.after(() => leases.close())
    return leases
  }
  const probe = async (call) => ({ ...(await state.store.probe(call)), ...state.probe })
  async function* listRecords(...args) {
    for await (const value of state.store.listRecords(...args))
      if (!state.lost.includes(ownerOf(value).key)) yield value
  }
  const current = new Proxy(state.store, { get: (_, name) => ({ probe, listRecords })[name] ?? state.store[name] })
  const reader = open(current, { environment: shiftedEnvironment(state) })
  const shows = view(reader, options)
  const replace = async (stage = async (_leases) => {}) => {
    const store = memoryStore()
    const leases = open(store)
    await stage(leases)
    state.store = store
    return leases
  }
  return { state, app: open(state.store), reader, open, shows, replace }
}

/** Compares reads in virtual time, in which the store's records expire. */
function virtual(t) {
  const env = virtualEnvironment('verdict')
  const open = () => {
    const leases = createLeases(memoryServer({ environment: env }).connect(), { environment: env })
    t.after(() => env.runUntil(leases.close()))
    return leases
  }
  const leases = open()
  let api = leases[OPERATOR_API]
  const run = (work) => env.runUntil(work)
  const records = new LostRecords((key) => api.mark(key))
  const findLosses = async () => [...(await run(records.compare(await run(api.survey('', 10, 10))))).keys()]
  const pauseLong = async () => {
    await run(succeed(leases, 'import', 'first', { retainMs: HOUR_MS }))
    await run(leases.pauseJob('import'))
    await env.advance(3 * HOUR_MS)
    assert.deepEqual(await findLosses(), [])
  }
  const loseData = () => {
    api = open()[OPERATOR_API]
  }
  return { env, leases, run, findLosses, pauseLong, loseData }
}

async function register(leases, key: string, work = () => {}) {
  const job = schedule(leases, key, RARELY, work)
  await until('it is registered', async () => !!(await leases.history(key)))
  return job
}

describe('the verdict', { concurrency: true }, () => {
  test('a paused job that has failed shows both, and withholds the all-clear until it succeeds', async (t) => {
    const { app, shows } = setUp(t)
    await fail(app, 'backup')
    await app.pauseJob('backup', { by: 'ada' })
    const text = await shows(/Paused by ada/)
    assert.match(
      text,
      /Unresolved failures in 1 job .*Problems 1 .*Paused 1 .*last run.* failed.*disk full Paused Failed/,
    )
    assert.doesNotMatch(text, /No problems|needs attention/)
    await shows(/backup Paused by ada/, 'show=problems')
    await shows(/Paused by ada.*last run.* failed/, 'job=backup')
    await fail(app, 'other')
    await shows(/1 job needs attention Unresolved failures in 1 other job/)
    await app.resumeJob('backup')
    for (const key of ['backup', 'other']) await succeed(app, key)
    await app.pauseJob('backup')
    assert.doesNotMatch(await shows(/No problems.*Paused by/), /Failed/)
  })

  test('a row that reports a time without a rerun withholds the all-clear', async (t) => {
    const { app, shows, state } = setUp(t)
    let runs = 0
    await register(app, 'invoices', () => assert.ok(++runs > 1))
    await app.triggerJob('invoices', { plannedAt: PLANNED, waitMs: 30_000 })
    await app.triggerJob('invoices', { waitMs: 30_000 })
    assert.match(await shows(/has not been rerun successfully\. OK/), /^ Jobs Unresolved failures in 1 job /)
    state.probe = { dataLoss: { cause: 'start', agoMs: HOUR_MS } }
    assert.match(await shows(/not been rerun.*The store started at/, 'job=invoices'), /^ invoices OK /)
    await app.triggerJob('invoices', { plannedAt: PLANNED, waitMs: 30_000 })
    await shows(/^ invoices No unresolved failures since the store started/, 'job=invoices')
    state.probe = {}
    await shows(/No problems/)
  })

  test('lost jobs stay listed until something replaces what was lost', async (t) => {
    const { app, shows, replace } = setUp(t)
    await stageHealthy(app)
    await stageTrouble(app)
    await shows(TROUBLE)
    const next = await replace()
    assert.doesNotMatch(await shows(LOST), /No jobs yet/)
    await shows(/has no history The store has lost history/, 'job=backup')
    await succeed(next, 'backup')
    await succeed(next, 'report')
    await shows(/1 job needs attention.*no longer has: report\./)
    await shows(/Records lost .*lost the pause by ada/, 'job=report')
    await next.pauseJob('report')
    await shows(/^ Jobs Nothing has failed since the store lost records The store lost records at .*All 2 /)
    await shows(/^ backup Nothing has failed since the store lost records /, 'job=backup')
  })

  test("a loss after the store's start is the horizon of both pages", async (t) => {
    const { app, shows, replace, state } = setUp(t)
    state.probe = { dataLoss: { cause: 'start', agoMs: HOUR_MS } }
    await stageHealthy(app)
    await shows(/since the store started/)
    const next = await replace()
    await shows(/has lost records/)
    await stageHealthy(next)
    for (const query of ['', 'job=backup'])
      await shows(/ Nothing has failed since the store lost records The store lost records at or before/, query)
  })

  test('a schedule that registers again does not hide its lost failure, and clearing it ends the notice', async (t) => {
    const { app, shows, replace } = setUp(t)
    await register(app, 'invoices', () => assert.fail())
    await app.triggerJob('invoices', { waitMs: 30_000 })
    await shows(/1 job needs attention.*Failed/)
    const next = await replace(async (leases) => void (await register(leases, 'invoices')))
    await shows(/1 job needs attention.*had failed then\. Records lost/)
    await next.clearHistory('invoices')
    await shows(/^(?!.*(?:has lost|Records lost))/)
  })

  test('a replica that reports more jobs than the store lists withholds the all-clear', async (t) => {
    const { reader, open, shows, state } = setUp(t)
    const [web, other] = [open(state.store, { label: 'web' }), open(state.store)]
    for (const key of ['a', 'b']) await register(web, key)
    for (const key of ['c', 'd']) await register(other, key)
    await shows(/No problems Replicas: 2 alive/)
    state.lost = ['b']
    const text = await shows(/The replica web reports 2 jobs, but the store lists 1 of them/)
    assert.doesNotMatch(text, /No problems/)
    assert.doesNotMatch(await view(reader, { prefix: 'c' })(/No problems/), ANY_NOTICE)
    state.lost = ['a', 'b', 'c', 'd']
    assert.doesNotMatch(await shows(/lists 0 of them/), /No jobs yet/)
    await Promise.all([web.close(), other.close()])
    await shows(/^(?!.*not listed)/)
  })

  test('a job that was cleared counts as listed for a replica that has died in its sleep', async () => {
    const fleet = createFleet('2030-01-01T00:00:00Z')
    const start = (keys: string[]) => {
      const replica = fleet.replica()
      for (const key of keys) replica.schedule({ cron: '0 3 28 * *', idlePollMs: Infinity }, undefined, key)
      return replica
    }
    const old = start(['kept', 'removed'])
    await fleet.env.advance(60_000)
    old.kill()
    start(['kept'])
    await fleet.env.advance(60_000)
    const leases = createLeases(fleet.server.connect(), { environment: fleet.env })
    await fleet.env.runUntil(leases.clearHistory('removed'))
    for (const hours of [0, 24, 20 * 24]) {
      await fleet.env.advance(hours * HOUR_MS)
      const { shortfall, items } = await fleet.env.runUntil(leases[OPERATOR_API].survey('', 10, 10))
      assert.deepEqual([shortfall, items.map(({ key }) => key)], [undefined, ['kept']], `after ${hours} hours`)
      if (hours === 0)
        assert.deepEqual(
          items[0].replicas.list.map(({ jobCount }) => jobCount),
          [1, 2],
        )
    }
  })

  test('keys that were used once get no rows, and their notice ends after a day', async (t) => {
    const { app, shows, replace, state } = setUp(t)
    for (const id of [1, 2, 3, 4, 5]) await succeed(app, `order:${id}`)
    await shows(/No problems/)
    await replace((leases) => succeed(leases, 'other'))
    const text = await shows(/records of 5 jobs .*order:3 and 2 more\..*All 1 /)
    assert.doesNotMatch(text, /No problem/)
    state.ms = 25 * HOUR_MS
    assert.doesNotMatch(await shows(/No problems/), ANY_NOTICE)
  })

  test('an expected job outside the prefix is compared too', async (t) => {
    const { shows, replace } = setUp(t, { prefix: 'report', expect: ['backup'] })
    const next = await replace(stageHealthy)
    await fail(next, 'backup')
    await shows(/backup .*Failed/)
    await replace()
    await shows(/backup The store has lost history/)
  })

  test('clearing, resuming and expiry are no loss', async (t) => {
    const { app, shows, replace, state } = setUp(t)
    await stageHealthy(app)
    await stageTrouble(app)
    await (await register(app, 'retired')).stop()
    await succeed(app, 'hourly', 'first', { retainMs: HOUR_MS })
    await shows(/All 4 /)
    await app.resumeJob('report')
    for (const key of ['backup', 'retired', 'report']) await app.clearHistory(key)
    assert.doesNotMatch(await shows(/All 1 /), ANY_NOTICE)
    state.ms = HOUR_MS
    await replace()
    assert.doesNotMatch(await shows(/^(?!.*All 1 )/), ANY_NOTICE)
  })

  for (const isResumeSeen of [false, true])
    test(`a new pause from a slower clock is no loss, after a ${isResumeSeen ? 'resume' : 'pause'}`, async (t) => {
      const { app, open, shows, state } = setUp(t)
      await succeed(app, 'report')
      await open(state.store, { environment: shiftedEnvironment({ ms: 60_000 }) }).pauseJob('report', { by: 'ada' })
      await shows(/Paused by ada/)
      await app.resumeJob('report')
      if (isResumeSeen) await shows(/Paused 0/)
      await app.pauseJob('report', { by: 'bob' })
      assert.doesNotMatch(await shows(/Paused by bob/), ANY_NOTICE)
    })

  test('a slow read that another has overtaken is no loss', async (t) => {
    const { app } = setUp(t)
    const api = app[OPERATOR_API]
    await succeed(app, 'backup')
    const [job, earlier] = [await app.history('backup'), await api.mark('backup')]
    const reply = Promise.withResolvers()
    const records = new LostRecords(() => reply.promise)
    await records.compare(await api.survey('', 10, 10))
    const slow = records.of(job)
    await succeed(app, 'backup', 'second')
    await records.compare(await api.survey('', 10, 10))
    reply.resolve(earlier)
    assert.equal(await slow, undefined)
  })

  test('a job that was resumed, ran and expired between two reads is no loss', async (t) => {
    const { run, leases, env, pauseLong, findLosses } = virtual(t)
    await pauseLong()
    await run(leases.resumeJob('import'))
    await run(succeed(leases, 'import', 'second', { retainMs: HOUR_MS }))
    await env.advance(3 * HOUR_MS)
    assert.equal(await run(leases.history('import')), null)
    assert.deepEqual(await findLosses(), [])
  })

  test('the loss of a pause that has outlasted the slots is reported for a day', async (t) => {
    const { env, pauseLong, findLosses, loseData } = virtual(t)
    await pauseLong()
    loseData()
    for (const hours of [0, 23]) {
      await env.advance(hours * HOUR_MS)
      assert.deepEqual(await findLosses(), ['import'])
    }
    await env.advance(HOUR_MS)
    assert.deepEqual(await findLosses(), [])
  })

  test('an empty list says that replicas restore their jobs, if the store has just started', async (t) => {
    const { shows, state } = setUp(t)
    state.probe = { dataLoss: { cause: 'start', agoMs: 60_000 } }
    await shows(/No jobs yet .*running replicas need about a minute to restore any job/)
    state.probe = { dataLoss: { cause: 'start', agoMs: HOUR_MS } }
    await shows(/The store started at .*No jobs yet (?!.*restore)/)
  })

  test("a store's start or promotion limits the verdict of both pages for a day", async (t) => {
    const { app, shows, state } = setUp(t)
    await stageHealthy(app)
    state.probe = { dataLoss: { cause: 'start', agoMs: 23 * HOUR_MS } }
    await shows(/^ Jobs Nothing has failed since the store started The store started at .* may be missing/)
    await shows(/^ backup Nothing has failed since the store started The store started at/, 'job=backup')
    await fail(app, 'report')
    await succeed(app, 'report', 'third')
    await shows(/^ Jobs No unresolved failures since the store started/)
    await shows(/The store started at.*has no history/, 'job=unknown')
    state.probe = { dataLoss: { cause: 'promotion' } }
    await shows(/^ Jobs Nothing has failed since the store was promoted/)
    state.probe = { dataLoss: { cause: 'promotion', agoMs: 60_000 } }
    await shows(/since the store was promoted The store was promoted/)
    state.probe = { dataLoss: { cause: 'promotion', agoMs: 24 * HOUR_MS } }
    await shows(/No problems All/)
  })
})
