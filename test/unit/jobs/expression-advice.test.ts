/** Takes the advice out of each message about a cron expression, and checks the times that it gives. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { Calendar } from '../../../src/jobs/schedule/calendar.js'
import { describeBurst } from '../../../src/jobs/schedule/expression.js'

/** Berlin's clocks go back in the following night. */
const NOW = Date.parse('2027-10-30T00:00Z')

function times(cron: string, count = 12, zone?: string): number[] {
  const calendar = new Calendar(cron, zone, NOW)
  const all = [NOW]
  while (all.length <= count) all.push(calendar.next(all.at(-1) ?? NOW))
  return all
}

/** Returns the hints of a dry run, or the refusal. */
function messagesOf(cron: string): string[] {
  try {
    return [new Calendar(cron, 'UTC', NOW).describeAmbiguity(NOW), describeBurst(cron)].filter(Boolean)
  } catch (error) {
    return [String(error)]
  }
}

const suggestionsIn = (message = ''): string[] => message.match(/(?<=write ")[^"]+/g) ?? []

test('a star that repeats a job gets a warning with an expression for either meaning', () => {
  for (const [cron, meant, rate] of [
    ['* */5 * * * *', '*/5 * * * *', '60 times in each minute'],
    ['* 30 2 * * *', '30 2 * * *', '60 times in each minute'],
    ['* 13 * * *', '0 13 * * *', '60 times in each hour'],
    ['* */2 * * *', '0 */2 * * *', '60 times in each hour'],
    ['* 9,17 * * 1-5', '0 9,17 * * 1-5', '60 times in each hour'],
    ['0 * 0/6 * * ?', '0 */6 * * *', '60 times in each hour'],
    ['* * 13 * * *', '0 13 * * *', '3600 times in each hour'],
  ] as const) {
    const [message = ''] = messagesOf(cron)
    assert.ok(message.includes(`runs ${rate}`), `${cron}: ${message}`)
    const [once = '', all = ''] = suggestionsIn(message)
    assert.deepEqual([times(once), times(all, 62)], [times(meant), times(cron, 62)])
    assert.deepEqual([messagesOf(once), messagesOf(all)], [[], []])
  }
  const [, all = ''] = suggestionsIn(messagesOf('* 2 * * *')[0])
  assert.deepEqual(times(all, 122, 'Europe/Berlin'), times('* 2 * * *', 122, 'Europe/Berlin'))
})

test('a window gets no warning of a star, and that warning displaces no other', () => {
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
    assert.deepEqual(messagesOf(cron), [], cron)
  assert.match(messagesOf('* 13 1-7 * 1').join('\n'), /node-cron.*\n.*runs 60 times/)
})

test("the hint about Quartz's weekdays gives an expression that keeps the times", () => {
  const [fromSpring = ''] = suggestionsIn(messagesOf('0 15 10 ? * 1-5')[0])
  assert.deepEqual([times(fromSpring), messagesOf(fromSpring)], [times('15 10 * * 1-5'), []])
})

test('the refusal of an invalid expression names the field and its range, or the valid forms', () => {
  for (const [cron, advice] of [
    ['60 0 0 * * *', /the second field.*0 to 59/],
    ['H/15 * * * *', /the minute field.*0 to 59/],
    ['*/90 * * * *', /the minute field.*step from \*\/1 to \*\/60/],
    ['0 24 * * *', /the hour field.*0 to 23.*Midnight is 0/],
    ['0 22-2 * * *', /the hour field.*0 to 23/],
    ['30 2 */45 * *', /the day of month field.*1 to 31/],
    ['0 15 10 L-2 * ?', /the day of month field.*The last day is L/],
    ['0 0 1 13 *', /the month field.*1 to 12/],
    ['0 9 * * MON/2', /the day of week field.*0 to 6/],
    ...['0 15 10 ? * 6 *', 'at(2030-01-01T09:00:00)', 'rate(5 minutes)', 'daily', '@reboot'].map((each) => [
      each,
      /write five fields/,
    ]),
  ] as const) {
    const [message = ''] = messagesOf(cron)
    assert.match(message, /^RangeError: /)
    assert.match(message, advice)
    assert.deepEqual(suggestionsIn(message), [])
  }
})

test('each step that a refusal offers is valid', () => {
  for (const cron of ['*/60 */60 */24 */31 * *', '0 0 1 */12 *', '0 0 * * */7']) assert.equal(times(cron).length, 13)
})
