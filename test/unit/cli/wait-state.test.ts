import assert from 'node:assert/strict'
import { test } from 'node:test'
import { truncateToLine } from '../../../src/cli/output/live-terminal.js'
import { type AttemptEvent, Reminders, WaitState } from '../../../src/cli/run/wait-state.js'
import { isoTime, localTime } from '../../../src/display/wall-time.js'

const event = (fields: Partial<AttemptEvent>): AttemptEvent => ({
  ...{ type: 'attempt', namespace: 'n', key: 'k', store: 's', durationMs: 1, attempt: 2, outcome: 'held' },
  ...fields,
})

test('reports each change once, and a new holder at most every five seconds', () => {
  const state = new WaitState()
  const reported: string[] = []
  const observe = (now: number, fields: Partial<AttemptEvent>) => {
    const change = state.changed(event(fields), now)
    if (change)
      reported.push(`${now} ${change.current.kind}${change.current.kind === 'held' ? ` ${change.current.holder}` : ''}`)
  }
  for (let now = 0; now < 20_000; now += 100) observe(now, { holder: `h${now}` })
  observe(20_000, { outcome: 'unavailable', error: new Error('one') })
  observe(20_100, { outcome: 'unavailable', error: new Error('two') })
  observe(20_200, { holder: 'h' })
  observe(20_300, { holder: 'h' })
  observe(20_400, { outcome: 'not-ready', why: 'w' })
  observe(20_500, { outcome: 'granted' })
  assert.deepEqual(reported, [
    ...['0 held h0', '5000 held h5000', '10000 held h10000', '15000 held h15000'],
    ...['20000 unavailable', '20200 held h', '20400 not-ready'],
  ])
})

test('reports again when a second restart extends the grace period', () => {
  const state = new WaitState()
  const reported = (now: number, why: string, retryAfterMs: number) =>
    state.changed(event({ outcome: 'not-ready', why, retryAfterMs }), now) !== null
  assert.ok(reported(0, 'started 1 s ago', 10_000))
  assert.ok(!reported(5_000, 'started 6 s ago', 5_400))
  assert.ok(reported(6_000, 'started 0 s ago', 11_000))
  // A constant retry delay with an unchanged reason is not a change.
  assert.ok(!reported(20_000, 'started 0 s ago', 11_000))
})

test('does not report a failed first attempt as waiting', () => {
  const first = event({ attempt: 1, outcome: 'unavailable', error: new Error('one') })
  assert.equal(new WaitState().changed(first, 0), null)
})

test('reminders come after 1, 3, 7 … minutes, then hourly', () => {
  const reminders = new Reminders(5)
  const minutes: number[] = []
  for (let now = 5; now < 12 * 3_600_000; now += 1_000) if (reminders.due(now)) minutes.push(Math.floor(now / 60_000))
  assert.deepEqual(minutes.slice(0, 6), [1, 3, 7, 15, 31, 63])
  assert.deepEqual(
    minutes.slice(6).map((at, index) => at - (minutes[5 + index] ?? 0)),
    Array(minutes.length - 6).fill(60),
  )
})

test('truncates text to the terminal width, counting wide characters', () => {
  const columns = (text: string) => [...text].reduce((sum, each) => sum + (each < '\x80' ? 1 : 2), 0)
  for (const text of ['short', 'x'.repeat(200), '鍵'.repeat(100), 'a鍵😀'.repeat(50), ''])
    for (let width = 4; width < 250; width++) {
      const line = truncateToLine(text, width)
      assert.ok(columns(line) < width, `${width}: ${line}`)
      if (columns(text) < width) assert.equal(line, text)
      else assert.ok(line.endsWith('…') && columns(line) >= width - 4, `${width}: ${line}`)
    }
})

test('times include the date only if it is not today', () => {
  const noon = new Date(2026, 2, 4, 12, 0, 0).getTime()
  assert.equal(localTime(noon - 3_600_000, noon), '11:00:00')
  assert.equal(localTime(noon - 24 * 3_600_000, noon), '2026-03-03 12:00:00')
  assert.equal(isoTime(0), '1970-01-01T00:00:00.000Z')
})
