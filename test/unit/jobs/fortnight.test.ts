/** Runs the guide's recipe for every second Monday, as it stands on the page. */
import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { test } from 'node:test'
import { Calendar } from '../../../src/jobs/schedule/calendar.js'
import { codeBlocks } from '../../support/repository/markdown.js'

const PAGE = 'docs/guides/scheduled-jobs.md'
const section = readFileSync(new URL(`../../../../${PAGE}`, import.meta.url), 'utf8').split('## Every second week')[1]
const [{ code }] = codeBlocks(PAGE, section)

/** Returns the recipe's calendar, and a function that tells whether a run does the work. */
function load(source: string) {
  let [options, work, count] = [undefined, undefined, 0]
  const schedule = (...args) => ([, , options, work] = args)
  new Function('schedule', 'leases', 'console', source)(schedule, undefined, {
    log: (line) => /^running/.test(line) && count++,
  })
  const works = async (time: number, triggered = false) => {
    const before = count
    await work(undefined, { plannedAt: new Date(time), attempt: 1, triggered })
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

test('a trigger does the work in a week between', async () => {
  assert.equal(await load(code).works(Date.UTC(2027, 0, 11, 12), true), true)
})
