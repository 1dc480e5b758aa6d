import assert from 'node:assert/strict'
import test from 'node:test'
import { parseInstant } from '../../../src/cli/parser/instant.js'
import { fullTime } from '../../../src/display/wall-time.js'

test('every spelling of an offset gives the same instant', () => {
  const instant = Date.UTC(2028, 1, 29, 1, 30)
  for (const text of [
    '2028-02-29T01:30Z',
    '2028-02-29t01:30:00.000z',
    '2028-02-29T02:30+01',
    '2028-02-29T07:15:00,000999+05:45',
    '2028-02-28 22:00:00 -0330',
    fullTime(instant),
  ])
    assert.equal(+parseInstant('--at', text), instant, text)
  assert.equal(+parseInstant('--at', '2028-02-29T01:30:00.5Z'), instant + 500)
})

test('a time is refused if it would take a guess', () => {
  for (const [message, texts] of [
    [/Z or an offset/, ['2026-03-04', '2026-03-04T02:30', '2026-03-04 02:30:00']],
    [/ISO 8601/, ['', 'yesterday', '1772587800', '03/04/2026 02:30Z', '2026-03-04T02:30 CET', '2026-03-04Z']],
    [/exist/, ['2026-02-29T00:00Z', '2026-13-01T00:00Z', '2026-03-04T24:00Z', '2026-03-04T02:30+25:00']],
  ] as const)
    for (const text of texts) assert.throws(() => parseInstant('--at', text), { message, exitCode: 64 }, text)
})
