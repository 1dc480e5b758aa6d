/** How the soak `release-grid` chooses cells and judges them. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { drawCells, everyCell, nameOf, narrow, PAST_REGRESSIONS, PLAIN } from '../../../lab/soak/release-grid/cells.js'
import { findWorsenings } from '../../../lab/soak/release-grid/judge.js'
import { emptyOutcome, FIGURE_NAMES } from '../../../lab/soak/release-grid/outcome.js'
import { report } from '../../../lab/soak/release-grid/report.js'
import { findExcuse } from '../../../lab/soak/release-grid/trade-offs.js'

const FIXED = Object.values(PAST_REGRESSIONS).flat()
const trials = (count, older, newer) =>
  Array(count).fill([older, newer].map((each) => ({ ...emptyOutcome(), ...each })))

function exitCodeOf(cell, repeats, { release = 'a151380', uncaught = [] } = {}) {
  const row = { cell, first: repeats[0], repeats, worsenings: findWorsenings(cell, repeats, 4) }
  return report([{ name: release }, { name: 'current', uncaught }], [row]).exitCode
}

test('a seed repeats its cells, which have every fault in every program', () => {
  const dimensions = narrow(['store=redis'])
  const cells = drawCells(dimensions, 1)
  assert.deepEqual(drawCells(dimensions, 1), cells)
  const pairs = new Set(cells.map(({ program, fault }) => `${program} ${fault}`))
  assert.equal(pairs.size, dimensions.program.length * dimensions.fault.length)
})

test("a cell's name repeats it, and a misspelt one is refused", () => {
  for (const cell of FIXED) assert.deepEqual(everyCell(narrow(nameOf(cell).split(' '))), [cell])
  for (const word of ['falt=reset', 'fault=rest', 'fault=1', 'ttl=5s', 'ttl'])
    assert.throws(() => narrow([word]), new RegExp(word))
})

test('any figure that is worse in most trials fails the run, but chance and improvements do not', () => {
  for (const figure of FIGURE_NAMES) {
    const bad = { [figure]: 5_000 }
    assert.equal(exitCodeOf(PLAIN, [...trials(4, {}, bad), ...trials(2, {}, {})]), 1)
    assert.equal(exitCodeOf(PLAIN, [...trials(4, {}, bad), ...trials(2, bad, {})]), Number(figure === 'overlaps'))
    assert.equal(exitCodeOf(PLAIN, trials(6, bad, {})), 0)
  }
})

test('an uncaught error fails the run, and stalls make it inconclusive', () => {
  assert.equal(exitCodeOf(PLAIN, trials(6, {}, {}), { uncaught: ['Error'] }), 1)
  assert.equal(exitCodeOf(PLAIN, trials(6, {}, { stallMs: 1_000 })), 2)
})

test('a trade-off excuses neither a later release, a broken promise, a healthy server nor a past regression', () => {
  const cell = { ...PLAIN, ttl: 5_000, rtt: 60, fault: 'lost-logins', outage: 0.4 }
  const lost = trials(6, {}, { lost: 1 })
  assert.equal(exitCodeOf(cell, lost), 0)
  assert.equal(exitCodeOf(cell, lost, { release: 'later' }), 1)
  assert.equal(exitCodeOf({ ...cell, outage: 0.2 }, lost), 1)
  assert.equal(exitCodeOf({ ...cell, fault: 'none' }, lost), 1)
  for (const each of FIXED)
    for (const figure of ['overlaps', 'lost', 'crashed', 'logins'])
      assert.equal(findExcuse(each, figure, 'a151380'), undefined)
})

test("against 0.9.1, only slow lookups excuse a failure of mysql2's pool.end()", () => {
  const faults = ['slow-lookups', 'lost-lookup', 'slow-logins', 'lost-logins'] as const
  const excused = (release: string) =>
    faults.filter((fault) => findExcuse({ ...PLAIN, store: 'mysql', pool: 10, fault }, 'endFailed', release))
  assert.deepEqual(['a151380', '21b6702', 'later'].map(excused), [faults, ['slow-lookups'], []])
})
