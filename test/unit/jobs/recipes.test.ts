/** Runs the recipes for jobs in virtual time. The one for retries is in `integration/postgres/job-recipe.test.ts`. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { sleep } from '../../../src/index.js'
import { Calendar } from '../../../src/jobs/schedule/calendar.js'
import { recipe, runRecipe } from '../../support/repository/job-recipes.js'
import { createFleet, DAY, HOUR, MINUTE, SECOND } from '../../support/simulation/fleet.js'

const code = recipe('Every second week')

/** Returns the recipe's calendar, and a function that tells whether a run does the work. */
function load(source: string) {
  let [options, work, count] = [undefined, undefined, 0]
  const schedule = (...args) => ([, , options, work] = args)
  runRecipe(source, { schedule, leases: undefined, console: { log: (line) => /^running/.test(line) && count++ } })
  const works = async (time: number) => {
    const before = count
    await work(undefined, { plannedAt: new Date(time), attempt: 1 })
    return count > before
  }
  return { calendar: new Calendar(options.cron, options.timeZone, 0), works }
}

/** The years include two with 53 weeks, and times before the recipe's first one. */
async function localTimes(source: string): Promise<string[]> {
  const { calendar, works } = load(source)
  const { format } = new Intl.DateTimeFormat('sv-SE', {
    timeZone: 'Europe/Berlin',
    dateStyle: 'short',
    timeStyle: 'short',
  })
  const times = []
  for (let time = calendar.next(Date.UTC(2026, 0)); time < Date.UTC(2034, 0); time = calendar.next(time))
    if (await works(time)) times.push(format(time))
  return times
}

const EXPECTED = Array.from(
  { length: 209 },
  (_, index) => `${new Date(Date.UTC(2027, 0, 4 + 14 * (index - 26))).toISOString().slice(0, 10)} 09:00`,
)

test('the recipe works on every second Monday at 09:00, across year ends and changes of the clocks', async () => {
  assert.deepEqual(await localTimes(code), EXPECTED)
})

test('control: without the rounding, it takes the wrong weeks in summer', async () => {
  assert.notDeepEqual(await localTimes(code.replace('Math.round', 'Math.floor')), EXPECTED)
})

/** Starts a replica that runs the recipe. Its log and its alerts go to `lines`. */
function deploy(fleet, source: string, lines: string[], scopeOf = (_replica) => ({}), result = undefined) {
  const replica = fleet.replica()
  const onAlert = ({ outcome }) => lines.push(`alert: ${outcome}`)
  const schedule = (_leases, key, options, work) => replica.schedule({ ...options, onAlert, onError() {} }, work, key)
  const scope = { schedule, leases: replica.leases, console: { log: (line) => lines.push(line) }, ...scopeOf(replica) }
  return { ...replica, result: runRecipe(source, scope, result) }
}

test('a rerun pays on a missed payday, but not on a missed Monday between', async () => {
  for (const [monday, line] of [
    ['2027-01-11T08:00:00.000Z', 'no payroll this week'],
    ['2027-01-18T08:00:00.000Z', 'running the payroll for 2027-01-18T08:00:00.000Z'],
  ]) {
    const plannedAt = new Date(monday)
    const fleet = createFleet(new Date(+plannedAt - MINUTE).toISOString())
    const lines = []
    const first = deploy(fleet, code, lines)
    await fleet.until(+plannedAt - SECOND)
    void first.kill()
    await fleet.until(+plannedAt + 2 * HOUR)
    const { leases } = deploy(fleet, code, lines)
    await fleet.env.advance(MINUTE)
    await fleet.env.runUntil(leases.triggerJob('payroll', { plannedAt }))
    await fleet.env.advance(MINUTE)
    assert.deepEqual(lines, ['alert: missed', line])
    assert.equal((await fleet.history('payroll')).problem, undefined)
  }
})

test('a job with an end date works until then, and stays paused without alerts after a restart', async () => {
  const fleet = createFleet('2027-03-31T07:59Z')
  const lines = []
  const start = () =>
    deploy(fleet, recipe('An end date'), lines, () => ({ sendReminders: (at) => lines.push(at.toISOString()) }))
  const first = start()
  await fleet.until('2027-04-01T08:05Z')
  void first.kill()
  await fleet.env.advance(3 * DAY - 10 * MINUTE)
  start()
  await fleet.env.advance(2 * HOUR)
  assert.deepEqual(lines, ['2027-03-31T08:00:00.000Z', 'the campaign has ended'])
  const { state, problem } = await fleet.history('reminders')
  assert.deepEqual([state, problem], ['paused', undefined])
})

/** Starts two replicas of the recipe with a fixed delay. The work takes longer each time, and fails the second time. */
function withFixedDelay() {
  const fleet = createFleet('2030-01-01T00:00:05Z')
  const [lines, spans] = [[], []]
  const scopeOf = (replica) => ({
    async sleep(ms, _value, { signal }) {
      await sleep(replica.clock, ms, { signal })
      signal.throwIfAborted()
    },
    async syncOrders() {
      const from = fleet.now()
      await replica.sleep(spans.length * 47 * SECOND)
      if (spans.push({ from, to: fleet.now() }) === 2) throw new Error('planted')
    },
  })
  const replicas = [0, 1].map(() => deploy(fleet, recipe('A fixed delay'), lines, scopeOf, 'shutdown'))
  return { fleet, lines, spans, replicas }
}

test('a fixed delay follows short, long and failed runs', async () => {
  const { fleet, lines, spans } = withFixedDelay()
  await fleet.env.advance(32 * MINUTE)
  assert.equal(spans.length, 5)
  for (const [index, { from }] of spans.slice(1).entries()) {
    const delayMs = from - spans[index].to
    assert.ok(delayMs >= 5 * MINUTE && delayMs < 5 * MINUTE + 11 * SECOND, `${delayMs} ms`)
  }
  assert.deepEqual(lines, ['alert: failed'])
})

test('a shutdown during the fixed delay fails the run only if it does not end the sleep', async () => {
  for (const [aborts, outcome] of [
    [true, 'succeeded'],
    [false, 'lost'],
  ]) {
    const { fleet, replicas } = withFixedDelay()
    await fleet.env.advance(MINUTE)
    const { result: shutdown, leases } = replicas.find(({ name }) => name === fleet.starts[0].replica)
    if (aborts) shutdown.abort()
    await fleet.env.runUntil(leases.close({ drainMs: 15 * SECOND }))
    assert.equal((await fleet.outcomes('sync')).at(-1), outcome)
  }
})
