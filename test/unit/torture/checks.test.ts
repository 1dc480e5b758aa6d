/** The verdicts of `holdfast torture` on constructed histories. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { renderReport } from '../../../lab/cli/torture/report/html.js'
import { formatSummary } from '../../../lab/cli/torture/summary.js'
import { History, type Hold } from '../../../lab/torture/history.js'
import { FAULTS, WORKLOADS } from '../../../lab/torture/names.js'
import { Resources } from '../../../lab/torture/resources.js'
import { judge } from '../../../lab/torture/result.js'
import { schedule } from '../../../lab/torture/schedule.js'

const BASE = { worker: 0, workload: 'lease', key: 'k', slot: undefined, state: 'released' } as const
const hold = (fence: bigint, from: number, until: number, more: Partial<Hold> = {}): Hold => ({
  ...BASE,
  fence,
  requestedAt: from,
  from,
  until,
  ...more,
})
const judged = (parts: Partial<History>) => judge({ ...new History(), ...parts })
const violated = (...holds: Hold[]) => judged({ holds }).violations.map(({ check }) => check)

test('finds tiny and nested overlaps, but not between keys', () => {
  assert.deepEqual(violated(hold(2n, 10, 20), hold(1n, 0, 10), hold(1n, 5, 15, { key: 'other' })), [])
  assert.deepEqual(violated(hold(1n, 0, 10.001), hold(2n, 10, 20)), ['exclusion'])
  assert.deepEqual(violated(hold(1n, 0, 99), hold(2n, 10, 20), hold(3n, 30, 40)), ['exclusion', 'exclusion'])
})

test("a fenced reader's token must lie between those of the writers around it", () => {
  const around = (readFence: bigint) =>
    violated(hold(3n, 0, 10), hold(0n, 10, 20, { fence: null, isShared: true, readFence }), hold(5n, 20, 30))
  assert.deepEqual([3n, 4n, 5n].map(around), [['fences'], [], ['fences']])
})

test('ignores a grant that expired before a stalled worker saw it', () => {
  assert.deepEqual(violated(hold(2n, 0, 10), hold(1n, 5, 5)), [])
})

test('finds repeated and decreasing tokens, repeated slots and extra permits', () => {
  assert.deepEqual(violated(hold(2n, 0, 1), hold(2n, 2, 3), hold(1n, 4, 5)), ['fences', 'fences'])
  assert.deepEqual(violated(hold(1n, 0, 1, { slot: 9 }), hold(2n, 2, 3, { slot: 9 })), ['once'])
  assert.deepEqual(violated(...['a', 'b', 'c'].map((key) => hold(1n, 0, 1, { key, workload: 'semaphore' }))), [
    'exclusion',
  ])
})

test('a waiver covers only its own checks and period', () => {
  const { violations, outsideAssumptions } = judged({
    holds: [hold(2n, 0, 10), hold(1n, 5, 15), hold(3n, 21, 30), hold(4n, 22, 30)],
    waivers: [{ fault: 'clock-step', checks: ['exclusion'], from: 2, until: 20 }],
  })
  const times = (list: typeof violations) => list.map(({ check, atMs }) => `${check} ${atMs}`)
  assert.deepEqual([times(outsideAssumptions), times(violations)], [['exclusion 5'], ['fences 5', 'exclusion 22']])
})

test('an overlap after a promotion is waived only up to its limit, and is measured either way', () => {
  const withOldLeaseUntil = (until: number) => {
    const old = hold(1n, 0, until, { state: 'lost' })
    const partition = { isolated: 0, majority: 1, promotedAt: 20, oldGrantsUntil: 22 }
    return judged({
      holds: [old, hold(2n, 25, 90, { worker: 1 })],
      cycles: [{ fault: 'isolate-primary', hold: old, worker: null, from: 5, healedAt: 100, partition }],
      waivers: [{ fault: 'isolate-primary', checks: ['exclusion'], from: 5, until: 100, overlapsUntil: 40 }],
      endedAt: 110,
    })
  }
  const [within, beyond] = [withOldLeaseUntil(40), withOldLeaseUntil(41)]
  assert.deepEqual([within.verdict, within.outsideAssumptions.length, beyond.verdict], ['pass', 1, 'fail'])
  assert.deepEqual(beyond.partitions, [
    {
      ...{ fault: 'isolate-primary', workload: 'lease', newPrimaryMs: 15, newHolderMs: 20 },
      ...{ oldLeaseMs: 36, keptLease: false, overlapMs: 16, healedMs: 95 },
    },
  ])
})

test('a grant that the old primary may have made shows neither a new primary nor a new holder', () => {
  const measured = (oldGrantsUntil: number) => {
    const old = hold(1n, 0, 10, { state: 'lost' })
    const partition = { isolated: 0, majority: 1, promotedAt: 20, oldGrantsUntil }
    const [{ newPrimaryMs, newHolderMs }] = judged({
      holds: [old, hold(2n, 15, 18, { worker: 2 }), hold(3n, 45, 50, { worker: 2 }), hold(4n, 65, 70, { worker: 1 })],
      cycles: [{ fault: 'isolate-primary', hold: old, worker: null, from: 5, healedAt: 100, partition }],
      endedAt: 110,
    }).partitions
    return [newPrimaryMs, newHolderMs]
  }
  assert.deepEqual([-Infinity, 22, Infinity].map(measured), [
    [10, 10],
    [15, 40],
    [15, 60],
  ])
})

test('a run passes only if it was complete and a fault hit a holder', () => {
  const cycle = { fault: 'delay', hold: hold(1n, 0, 10), worker: 0, from: 5, healedAt: 20 } as const
  assert.equal(judged({ cycles: [cycle] }).verdict, 'pass')
  assert.equal(judged({ cycles: [cycle], incomplete: 'interrupted' }).verdict, 'inconclusive')
  for (const miss of [{ from: 11 }, { worker: 1 }])
    assert.equal(judged({ cycles: [{ ...cycle, ...miss }] }).verdict, 'inconclusive')
})

test('a stale write is rejected by one resource and loses an update on the other', () => {
  const resources = new Resources()
  const [stale, next] = [hold(1n, 0, 1), hold(2n, 2, 3)]
  const staleRead = resources.read(stale)
  const writes = [resources.write(next, resources.read(next), 3), resources.write(stale, staleRead, 4)]
  resources.markLostUpdates()
  assert.deepEqual(
    writes.map(({ fenced, unfenced }) => `${fenced} ${unfenced}`),
    ['kept lost', 'rejected kept'],
  )
})

test('the seed fixes the schedule, which pairs every fault with every workload in 300 cycles', () => {
  const draw = (seed: number) => {
    const steps = schedule(seed, FAULTS, WORKLOADS)
    return Array.from({ length: 300 }, () => steps.next().value).map(({ fault, workload }) => [fault, workload])
  }
  assert.deepEqual(draw(1), draw(1))
  assert.notDeepEqual(draw(1), draw(2))
  assert.equal(new Map(draw(1).slice(0, FAULTS.length) as [string, string][]).size, FAULTS.length)
  assert.equal(new Set(draw(1).map(String)).size, FAULTS.length * WORKLOADS.length)
})

test('the report escapes keys and server text in its tables and its chart data', () => {
  const key = '</script><injected>'
  const history = { ...new History(), holds: [hold(1n, 0, 9, { key }), hold(2n, 5, 9, { key })] }
  const run = { store: key, label: key, version: key, command: key, seed: 1, ttlMs: 1, latencyMs: null, skipped: {} }
  const html = renderReport({ ...run, ...judge(history) }, history)
  assert.match(html, /both held &#34;&#60;\/script/)
  assert.doesNotMatch(html, /<injected/)
})

test('the headline of a pass counts the waived anomalies', () => {
  const history = new History()
  history.holds.push(hold(1n, 0, 9), hold(2n, 5, 9))
  history.cycles.push({ fault: 'clock-step', hold: hold(1n, 0, 9), worker: 0, from: 1, healedAt: 9 })
  history.waivers.push({ fault: 'clock-step', checks: ['exclusion'], from: 1, until: 9 })
  const run = { store: 's', label: null, version: null, seed: 1, ttlMs: 1, latencyMs: null, command: '', skipped: {} }
  const summary = { ...run, ...judge(history) }
  for (const text of [formatSummary(summary), renderReport(summary, history)])
    assert.match(text, /PASS.* no violation in 1 fault, and 1 anomaly outside/)
})

test('a clean run says in words which checks it waived', () => {
  const history = new History()
  for (const [fault, checks] of [
    ['failover', ['exclusion', 'once']],
    ['clock-step', ['exclusion']],
  ]) {
    history.cycles.push({ fault, hold: hold(1n, 0, 9), worker: 0, from: 1, healedAt: 9 })
    history.waivers.push({ fault, checks, from: 1, until: 9 })
  }
  const run = { store: 's', label: null, version: null, seed: 1, ttlMs: 1, latencyMs: null, command: '', skipped: {} }
  const summary = { ...run, ...judge(history) }
  for (const text of [formatSummary(summary), renderReport(summary, history)]) {
    assert.match(text, /Checks waived for failover, .*: one holder per key, one run per slot\./)
    assert.match(text, /Checks waived for clock-step, .*: one holder per key\./)
  }
})

test('a short run lists the faults that it did not reach', () => {
  const history = new History()
  history.plannedFaults = ['partition', 'delay', 'restart']
  history.cycles.push({ fault: 'delay', hold: hold(1n, 0, 9), worker: 0, from: 1, healedAt: 2 })
  const run = { store: 's', label: null, version: null, seed: 1, ttlMs: 1, latencyMs: null, command: '', skipped: {} }
  const summary = { ...run, ...judge(history) }
  assert.deepEqual(summary.notReached, ['partition', 'restart'])
  for (const text of [formatSummary(summary), renderReport(summary, history)])
    assert.match(text, /PASS.*before it reached partition, restart\. Injecting every fault takes 3 cycles/s)
})
