/** The sentences and the table that the terminal summary and the HTML report share. */

import { table } from '../../../src/cli/output/layout.js'
import { printable } from '../../../src/cli/output/output.js'
import { formatDuration } from '../../../src/util/format-duration.js'
import type { CheckName } from '../../torture/history.js'
import type { Summary } from '../../torture/result.js'
import { describeRules, overloadCaveat, PERIOD_COLUMNS, periodRows, workChart } from './service-summary.js'

const MAX_LISTED = 5

export const plural = (count: number, noun: string): string =>
  `${count.toLocaleString('en-US')} ${noun}${count === 1 ? '' : 's'}`

export function describeVerdict({ verdict, reason, violations, outsideAssumptions, cycles, service }: Summary): string {
  if (verdict === 'inconclusive') return `${reason}`
  const found = verdict === 'pass' ? 'no violation' : plural(violations.length, 'violation')
  const { length } = outsideAssumptions
  const waived =
    length > 0 ? `, and ${length} ${length === 1 ? 'anomaly' : 'anomalies'} outside the store's assumptions` : ''
  return `${found} ${service && cycles === 0 ? 'without faults' : `in ${plural(cycles, 'fault')}`}${waived}`
}

export function describeRun(summary: Summary): string {
  const { label, store, version, replication, ttlMs, latencyMs, durationMs, seed } = summary
  const subject = `${label ? `${label}: ` : ''}${store}${version ? ` (${version})` : ''}`
  const added = new Set(latencyMs).size === 1 ? latencyMs?.slice(0, 1) : latencyMs
  const latency = added ? `, latency ${added.join('/')} ms` : ''
  const mode = replication ? `, ${replication} replication` : ''
  const settings = `${mode}, TTL ${formatDuration(ttlMs)}${latency}`
  return `${subject}${settings}, seed ${seed}, ran for ${formatDuration(durationMs)}`
}

/** What the reader must know to interpret the verdict. */
export function caveats({ storeError, notReached, reason, faults, service, verdict }: Summary): string[] {
  const advice = reason ? '' : ` Injecting every fault takes ${plural(faults.length + notReached.length, 'cycle')}.`
  return [
    ...(storeError && !reason?.includes(storeError) ? [`Last store error: ${storeError}`] : []),
    ...(notReached.length > 0 ? [`The run ended before it reached ${notReached.join(', ')}.${advice}`] : []),
    ...(service && verdict === 'fail' ? overloadCaveat(service) : []),
  ]
}

export const FAULT_COLUMNS = ['Fault', 'Cycles', 'Hit holder', 'Violations', 'Outside', 'Failover', 'Slowest']

export const faultRows = ({ faults }: Summary): string[][] =>
  faults.map(({ fault, cycles, holdersHit, violations, waives, outsideAssumptions, failoverMs }) => [
    fault,
    `${cycles}`,
    fault.endsWith('waiter') ? '-' : `${holdersHit}`,
    `${violations}`,
    waives.length > 0 ? `${outsideAssumptions}` : '-',
    ...(failoverMs ? [failoverMs.median, failoverMs.max].map(formatDuration) : ['-', '-']),
  ])

function describePartitions(partitions: NonNullable<Summary['partitions']>): string {
  const longest = (name: 'overlapMs' | 'oldLeaseMs' | 'newPrimaryMs' | 'newHolderMs') =>
    Math.max(...partitions.map((each) => each[name] ?? Infinity))
  const [overlapMs, newHolderMs] = [longest('overlapMs'), longest('newHolderMs')]
  const outlasted = partitions.some(({ keptLease }) => keptLease)
  return [
    overlapMs > 0
      ? `Isolated primary: a key had two holders for up to ${formatDuration(overlapMs)}.`
      : 'Isolated primary: no key had two holders.',
    outlasted
      ? 'The isolated holder kept its lease until the test ended it.'
      : `The isolated holder's lease ended within ${formatDuration(longest('oldLeaseMs'))} of the cut.`,
    `There was a new primary within ${formatDuration(longest('newPrimaryMs'))},`,
    newHolderMs === Infinity
      ? 'but it did not always grant a lease.'
      : `and a new holder within ${formatDuration(newHolderMs)}.`,
  ].join(' ')
}

function featureNotes({ partitions, replication, schedule, readWrite, thread }: Summary): string[] {
  return [
    partitions && describePartitions(partitions),
    replication === 'async' && partitions?.some(({ overlapMs }) => overlapMs > 0)
      ? 'Asynchronous replication allows that overlap. To test the settings against it, pass --replication sync.'
      : undefined,
    schedule &&
      `Schedule: ${schedule.started} of ${plural(schedule.planned, 'planned time')} started, ` +
        `${schedule.late} of them late; ` +
        `${schedule.reported} did not start and were reported. ${schedule.required} had a healthy period.`,
    readWrite &&
      `Read-write: ${plural(readWrite.writes, 'write')} and ${plural(readWrite.reads, 'read')}, ` +
        `${readWrite.overlapping} of them beside another. ` +
        `Among continuous readers, a writer waited for at most ${formatDuration(readWrite.longestWriterWaitMs)}.`,
    thread &&
      `Renewal on a thread: ${plural(thread.kept, 'blocked holder')} kept the lease, and ${thread.lost} lost it; ` +
        `maxBlockedMs was ${formatDuration(thread.maxBlockedMs)}.`,
  ].filter((note) => note !== undefined)
}

const WAIVABLE_CHECKS: Partial<Record<CheckName, string>> = {
  exclusion: 'one holder per key',
  fences: 'increasing fencing tokens',
  once: 'one run per slot',
}

function describeWaiver({ fault, waives }: Summary['faults'][number]): string {
  const checks = waives.map((name) => WAIVABLE_CHECKS[name] ?? name).join(', ')
  return `Checks waived for ${fault}, which is outside the store's assumptions: ${checks}.`
}

export function notes(summary: Summary): string[] {
  const { faults, skipped, unplannedFailovers } = summary
  const skippedFor = (reason: string) => Object.entries(skipped).flatMap(([name, why]) => (why === reason ? name : []))
  return [
    ...featureNotes(summary),
    ...faults.filter(({ waives }) => waives.length > 0).map(describeWaiver),
    ...(unplannedFailovers > 0 ? [`The servers also did ${plural(unplannedFailovers, 'unplanned failover')}.`] : []),
    ...[...new Set(Object.values(skipped))].map((reason) => `Skipped ${skippedFor(reason).join(', ')}: ${reason}.`),
  ]
}

export function formatSummary(summary: Summary): string {
  const { verdict, fenced, unfenced, violations, command, service } = summary
  const lines = (...texts: string[]) => texts.map((text) => `${printable(text)}\n`).join('')
  const columns = (names: readonly string[]) => names.map((name) => ({ head: name.toUpperCase() }))
  const parts = [
    lines(`${verdict.toUpperCase()}: ${describeVerdict(summary)}`, describeRun(summary), ...caveats(summary)),
    lines(
      ...violations
        .slice(0, MAX_LISTED)
        .map((each) => `${each.check} at ${formatDuration(each.atMs)}: ${each.message}`),
    ),
    service ? lines(...workChart(service)) : '',
    service?.periods.length ? table(columns(PERIOD_COLUMNS), periodRows(service)) + lines(describeRules(service)) : '',
    summary.faults.length > 0 ? table(columns(FAULT_COLUMNS), faultRows(summary)) : '',
    lines(
      `Fenced resource:    ${fenced.lost} of ${plural(fenced.acknowledged, 'update')} lost, ` +
        `${plural(fenced.rejected, 'stale write')} rejected`,
      `Unfenced resource:  ${unfenced.lost} of ${plural(unfenced.acknowledged, 'update')} lost`,
    ),
    lines(...notes(summary), `Repeat with: ${command}`),
  ]
  return parts.filter((part) => part !== '').join('\n')
}
