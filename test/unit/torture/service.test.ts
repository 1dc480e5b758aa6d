/** The checks of the service workload on constructed histories. Each breaks one thing in a healthy run. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { renderReport } from '../../../lab/cli/torture/report/html.js'
import { formatSummary } from '../../../lab/cli/torture/summary.js'
import { violationsSoFar } from '../../../lab/torture/checks.js'
import { defaultFaults } from '../../../lab/torture/faults.js'
import { type Call, History, type Hold, type Period } from '../../../lab/torture/history.js'
import { FAULTS } from '../../../lab/torture/names.js'
import { judge } from '../../../lab/torture/result.js'

const range = (length: number) => Array.from({ length }, (_, index) => index)
const hold = (
  workload: Hold['workload'],
  key: string,
  from: number,
  until: number,
  more: Partial<Hold> = {},
): Hold => ({
  ...{ worker: 0, workload, key, fence: BigInt(from), slot: undefined },
  ...{ requestedAt: from, from, until, state: 'released', ...more },
})
const call = (at: number, slot?: number): Call => ({ worker: 0, slot, at, endedAt: at + 10, failure: null })

/** Runs for 30 s, and is judged from 10 to 20 s. */
function healthy(period: Partial<Period> = {}) {
  const calls = [...range(1_500).map((n) => call(20 * n)), ...range(30).map((n) => call(1_000 * n, n))]
  const periods = [{ fault: null, from: 10_000, until: 20_000, stallMs: 0, lagMs: 0, ...period }]
  const holds = [
    hold('election', 'leader', 0, 30_000),
    ...range(150).map((n) => hold('lease', 'lease', 200 * n, 200 * n + 100, { worker: n % 3 })),
    ...range(30).map((n) => hold('once', 'job', 1_000 * n, 1_000 * n + 1, { slot: n })),
  ]
  const service = { recoveryMs: 15_000, waitLimitMs: 5_000, calls: calls.sort((a, b) => a.at - b.at), periods }
  return Object.assign(new History(), { endedAt: 30_000, holds, service })
}
type Run = ReturnType<typeof healthy>

function violated(change: (run: Run) => unknown, period?: Partial<Period>) {
  const run = healthy(period)
  change(run)
  return judge(run).violations.map(({ check }) => check)
}
const without = (matches: (hold: Hold) => boolean) => (run: Run) => {
  run.holds = run.holds.filter((each) => !matches(each))
}
const spoil = (count: number, from: number, change: Partial<Call>) => (run: Run) => {
  const calls = run.service.calls.filter(({ at, slot }) => at >= from && slot === undefined)
  for (const each of calls.slice(0, count)) Object.assign(each, change)
}

test('a healthy run passes, and reports its work', () => {
  const { verdict, service } = judge(healthy())
  assert.equal(verdict, 'pass')
  assert.deepEqual(service?.periods, [
    {
      ...{ fault: null, fromMs: 10_000, untilMs: 20_000, calls: 500, failed: 0, medianCallMs: 10, slots: 10 },
      ...{ missed: 0, leaderlessMs: 0, lostLeases: 0, longestWaitMs: 500, stallMs: 0, lagMs: 0 },
    },
  ])
  const second = { atMs: 3_000, calls: 50, failed: 0, slots: 1, missed: 0, leaderlessMs: 0, turns: 5 }
  assert.deepEqual(service?.seconds[3], second)
})

test('calls: more than 1% are refused, late or never answered', () => {
  for (const change of [{ failure: 'held' }, { endedAt: 16_000 }, { endedAt: Infinity }]) {
    assert.deepEqual(violated(spoil(5, 10_000, change)), [])
    assert.deepEqual(violated(spoil(6, 10_000, change)), ['calls'])
  }
  assert.deepEqual(violated(spoil(500, 0, { failure: 'held' })), [])
})

test('slots: one is missed in the period, or repeated at any time', () => {
  assert.deepEqual(violated(without(({ slot }) => slot === 12)), ['slots'])
  assert.deepEqual(violated(without(({ slot }) => slot === 9 || slot === 20)), [])
  const repeat = ({ holds }: Run) => holds.push(hold('once', 'job', 2_500, 2_501, { slot: 2 }))
  assert.deepEqual(violated(repeat), ['once'])
})

test('leader: there is none for a moment, or there are two', () => {
  const terms = (until: number, from: number) => (run: Run) =>
    run.holds.splice(0, 1, hold('election', 'leader', 0, until), hold('election', 'leader', from, 30_000))
  assert.deepEqual(violated(terms(2_000, 10_000)), [])
  assert.deepEqual(violated(terms(2_000, 10_001)), ['leader'])
  assert.deepEqual(violated(terms(15_000, 15_001)), ['leader'])
  assert.deepEqual(violated(terms(19_999, 25_000)), ['leader'])
  assert.deepEqual(violated(terms(5_000, 4_000)), ['exclusion'])
  assert.deepEqual(violated(without(({ key }) => key === 'leader')), ['leader'])
})

const lose = (key: string, at: number) => (run: Run) => run.holds.push(hold('election', key, at, at, { state: 'lost' }))

test('holders: a lease is lost in the period', () => {
  assert.deepEqual(violated(lose('worker 1', 9_999)), [])
  assert.deepEqual(violated(lose('worker 1', 10_000)), ['holders'])
})

test('turns: one worker waits too long, although the others take turns', () => {
  const starve = (from: number, until: number) =>
    without((each) => each.key === 'lease' && each.worker === 2 && from <= each.from && each.from < until)
  assert.deepEqual(violated(starve(0, 14_000)), [])
  assert.deepEqual(violated(starve(12_000, 17_500)), ['turns'])
  assert.deepEqual(violated(starve(14_000, 30_000)), ['turns'])
  assert.deepEqual(violated(starve(0, 30_000)), ['turns'])
})

test('only a blocked key may suffer, even during the recovery time', () => {
  const period = { blocked: { key: 'lease', from: 2_000 } }
  const block = without(({ key }) => key === 'lease')
  assert.deepEqual(violated(block, period), [])
  assert.deepEqual(violated(lose('lease', 12_000), period), [])
  assert.deepEqual(violated(lose('worker 1', 3_000), period), ['holders'])
})

test('a run that judged nothing, or not every fault, does not pass', () => {
  const cycle = { fault: 'silence', hold: hold('lease', 'lease', 0, 9), worker: null, from: 1, healedAt: 2 } as const
  for (const change of [
    (run: Run) => run.service.periods.pop(),
    (run: Run) => run.service.calls.splice(0),
    (run: Run) => run.cycles.push(cycle),
    (run: Run) => Object.assign(run, { plannedFaults: ['silence'] }),
  ]) {
    const run = healthy()
    change(run)
    assert.equal(judge(run).verdict, 'inconclusive')
  }
})

test('a term that is still open counts during the run', () => {
  const run = healthy()
  Object.assign(run.holds[0] ?? {}, { state: 'open' })
  assert.equal(violationsSoFar(run), 0)
})

test('the summary and the report show when work was not done', () => {
  const run = healthy({ stallMs: 2_000 })
  spoil(125, 12_000, { failure: '<refused>' })(run)
  const about = { store: 's', label: null, version: null, seed: 1, ttlMs: 1, command: '', skipped: {} }
  const summary = { ...about, latencyMs: [2, 30, 80], ...judge(run) }
  const text = formatSummary(summary)
  assert.match(text, /^FAIL: 1 violation without faults\n.*latency 2\/30\/80 ms.*\nThe machine was overloaded/)
  assert.match(text, /^Calls {3}█{12}··▄█{14}$/m)
  assert.match(text, /^Judged {12}\^{10}$/m)
  assert.match(renderReport(summary, run), /125 of 500 calls on free keys failed; the first: &#60;refused.*Work done/s)
})

test('other workloads get no lasting fault by default', () => {
  assert.deepEqual(defaultFaults(), FAULTS)
  assert.equal(FAULTS.at(-1), 'clock-step')
})
