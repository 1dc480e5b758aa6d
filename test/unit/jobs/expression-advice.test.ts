/** Takes the advice out of each message about a cron expression, and checks the times that it gives. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { Calendar } from '../../../src/jobs/schedule/calendar.js'
import { schedule } from '../../../src/jobs/schedule/index.js'
import { testLeases } from '../../../src/verification/testing/index.js'

/** Berlin's clocks go back in the following night. */
const NOW = Date.parse('2027-10-30T00:00Z')

function times(cron: string, count = 12, zone?: string): number[] {
  const calendar = new Calendar(cron, zone, NOW)
  const all = [NOW]
  while (all.length <= count) all.push(calendar.next(all.at(-1) ?? NOW))
  return all
}

/** Returns the warnings of a schedule, or its refusal. */
async function messagesOf(cron: string): Promise<string[]> {
  const messages: string[] = []
  const clock = testLeases({ now: NOW, onWarning: ({ message }) => messages.push(message) })
  try {
    schedule(clock.leases, 'job', { cron, ...(!cron.includes('TZ=') && { timeZone: 'UTC' }) }, () => {})
  } catch (error) {
    messages.push(String(error))
  }
  await clock.close()
  return messages
}

const suggestionsIn = (message = ''): string[] => message.match(/(?<=write ")[^"]+/g) ?? []

test('a star that repeats a job gets a warning with an expression for either meaning', async () => {
  for (const [cron, meant, rate] of [
    ['* */5 * * * *', '*/5 * * * *', '60 times in each minute'],
    ['* 30 2 * * *', '30 2 * * *', '60 times in each minute'],
    ['* 13 * * *', '0 13 * * *', '60 times in each hour'],
    ['* */2 * * *', '0 */2 * * *', '60 times in each hour'],
    ['* 9,17 * * 1-5', '0 9,17 * * 1-5', '60 times in each hour'],
    ['0 * 0/6 * * ?', '0 */6 * * *', '60 times in each hour'],
    ['* * 13 * * *', '0 13 * * *', '3600 times in each hour'],
  ] as const) {
    const [message = ''] = await messagesOf(cron)
    assert.ok(message.includes(`runs ${rate}`), `${cron}: ${message}`)
    const [once = '', all = ''] = suggestionsIn(message)
    assert.deepEqual([times(once), times(all, 62)], [times(meant), times(cron, 62)])
    assert.deepEqual([await messagesOf(once), await messagesOf(all)], [[], []])
  }
  const [, all = ''] = suggestionsIn((await messagesOf('* 2 * * *'))[0])
  assert.deepEqual(times(all, 122, 'Europe/Berlin'), times('* 2 * * *', 122, 'Europe/Berlin'))
})

test('a window gets no warning of a star, and that warning displaces no other', async () => {
  for (const cron of [
    '* * * * *',
    '* * * * * *',
    '* 9-17 * * 1-5',
    '* */1 * * *',
    '* 23,0 * * *',
    '0-59 13 * * *',
    '*/10 * 13 * * *',
    '0 * * * *',
    '@daily',
    '@every 5m',
  ])
    assert.deepEqual(await messagesOf(cron), [], cron)
  assert.match((await messagesOf('* 13 1-7 * 1')).join('\n'), /node-cron.*\n.*runs 60 times/)
})

test("the expression that replaces another scheduler's has the times that were meant", async () => {
  for (const [given, meant] of Object.entries({
    '*/90 * * * *': '@every 1h30m',
    '0 */36 * * *': '@every 1d12h',
    '*/120 * * * * *': '*/2 * * * *',
    '0 22-2 * * *': '0 0,1,2,22,23 * * *',
    '0 21-4/2 * * *': '0 1,3,21,23 * * *',
    '0 9 * * FRI-MON': '0 9 * * 0,1,5,6',
    '0 9 1 NOV-FEB *': '0 9 1 1,2,11,12 *',
    '/15 * * * *': '*/15 * * * *',
    '0 0 -1 * *': '0 0 L * *',
    '0 0 * * L5': '0 0 * * 5L',
    '0 0 * * 5#-1': '0 0 * * 5L',
    '0 9 * * Tues,Thurs': '0 9 * * 2,4',
    '0 9 * * 1\u20135': '0 9 * * 1-5',
    '0 9, 17 * * *': '0 9,17 * * *',
    '"0 9 * * *"': '0 9 * * *',
    '0 9 * * * Asia/Tokyo': '0 0 * * *',
    // Quartz
    '0 15 10 ? * 6L': '15 10 * * 5L',
    '0 15 10 ? * L': '15 10 * * 6',
    '0 15 10 ? * 6-2': '15 10 * * 0,1,5,6',
    '0 0 22-2 ? * 6-2': '0 0-2,22,23 * * 0,1,5,6',
    '0 0 22-2 ? * 2-6': '0 0-2,22,23 * * 1-5',
    '0 15 10 ? * 6-2,4': '15 10 * * 0,1,3,5,6',
    '0 15 10 ? * 6-2/2': '15 10 * * 0,5',
    '0 15 10 ? * 1-3': '15 10 * * 0-2',
    '0 15 10 ? * 6#3 *': '15 10 * * 5#3',
    '0 15 10 ? * 2/2 *': '15 10 * * 1,3,5',
    // supercronic
    '0 15 10 * * 6 *': '15 10 * * 6',
    // cron() with the seconds first, or with five fields
    'cron(0 0 12 * * ?)': '0 12 * * *',
    'cron(0 0 12 ? * MON *)': '0 12 * * 1',
    'cron(0 12 * * 1)': '0 12 * * 1',
    // EventBridge
    'cron(0 18 ? * 2-6 *)': '0 18 * * 1-5',
    '0 18 ? * MON-FRI *': '0 18 * * 1-5',
    '0 8 1 * ? *': '0 8 1 * *',
    'rate(1 month)': '0 0 1 * *',
    'rate(2 weeks)': '@every 2w',
    // systemd
    daily: '0 0 * * *',
    weekly: '0 0 * * 1',
    quarterly: '0 0 1 1,4,7,10 *',
    '*-*-* 02:30:00': '30 2 * * *',
    'Mon..Fri 09:00': '0 9 * * 1-5',
    '*:0/15': '*/15 * * * *',
    // Others
    'every 5 minutes': '*/5 * * * *',
    'every monday 09:00': '0 9 * * 1',
    '@every_minute': '* * * * *',
    '@every 6 months': '0 0 1 1,7 *',
    PT15M: '*/15 * * * *',
  })) {
    const [message] = await messagesOf(given)
    const [advised = ''] = suggestionsIn(message)
    assert.deepEqual(await messagesOf(advised), [], message)
    assert.deepEqual(times(advised), times(meant), message)
  }
  const [fromDayZero = ''] = suggestionsIn((await messagesOf('0 15 10 ? * 0-4 *'))[0])
  assert.deepEqual(times(fromDayZero), times('15 10 * * 0-4'))
  const [, fromSpring = ''] = suggestionsIn((await messagesOf('0 15 10 ? * 1-5'))[0])
  assert.deepEqual([times(fromSpring), await messagesOf(fromSpring)], [times('15 10 * * 1-5'), []])
})

test('if no expression has the same times, the refusal suggests none, and says what to do', async () => {
  for (const [cron, advice] of [
    ['H/15 * * * *', /Choose a number/],
    ['0~30 2 * * *', /Choose a number/],
    ['*/90 9-17 * * 1-5', /List the times/],
    ['30 2 */45 * *', /List the times/],
    ['0 24 * * *', /0 to 23.*Midnight is 0/],
    ['0 15 10 L-2 * ?', /let the job check the date/],
    ['at(2030-01-01T09:00:00)', /once\(\)/],
    ['rate(5 months)', /write five fields/],
  ] as const) {
    const [message = ''] = await messagesOf(cron)
    assert.match(message, advice)
    assert.deepEqual(suggestionsIn(message), [])
  }
})
