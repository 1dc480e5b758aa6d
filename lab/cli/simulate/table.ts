/** Formats the totals of many schedules as a table or as JSON. */

import { type Column, table } from '../../../src/cli/output/layout.js'
import { printable } from '../../../src/cli/output/output.js'
import { terminalSize } from '../../../src/cli/output/screen.js'
import type { Assumption, Setting, Tally, Violation } from '../../simulation/index.js'
import { workloadOf } from '../../simulation/setting.js'

export interface Row {
  readonly setting: Setting
  readonly first: number
  readonly tally: Tally
  readonly ms: number
}

/** The first violation of a check, after its schedule was shrunk. */
export interface ReportedViolation extends Violation {
  readonly seed: number
  /** The command that reproduces the violation. */
  readonly again: string
}

/** Formats a number with thousands separators, such as `12,345`. */
export const formatCount = (value: number): string => Math.round(value).toLocaleString('en-US')
const hexadecimal = (fingerprint: number): string => fingerprint.toString(16).padStart(8, '0')
const perSecond = ({ tally, ms }: Row): number => (tally.schedules / Math.max(ms, 1)) * 1_000

/** Describes the effect of each `--break` value. */
const BROKEN: Record<Assumption, string> = {
  'clock-jump': 'the clocks of a majority of servers jump forward while the key is held',
  failover: 'a majority of servers fails over to empty replicas without being detected',
  pause: 'half of the holders pause for longer than the TTL just before writing',
  restart: 'a majority of servers restarts without a restart grace period',
}

interface ResultColumn extends Column {
  readonly of: (row: Row) => string
}

const COLUMNS: readonly ResultColumn[] = [
  { head: 'MEMBERS', of: ({ setting }) => String(setting.members) },
  { head: 'MEMORY', of: ({ setting }) => setting.memory },
  { head: 'SCHEDULES', of: ({ tally }) => formatCount(tally.schedules) },
  { head: 'LEASES', of: ({ tally }) => formatCount(tally.leases), dropOrder: 3 },
  { head: 'LATE WRITES REFUSED', of: ({ tally }) => formatCount(tally.refused), dropOrder: 4 },
  { head: 'VIOLATIONS', of: ({ tally }) => formatCount(tally.failures.length) },
  { head: 'PER SECOND', of: (row) => formatCount(perSecond(row)), dropOrder: 1 },
  { head: 'FINGERPRINT', of: ({ tally }) => hexadecimal(tally.fingerprint), dropOrder: 2 },
]
const OVERLAPS: ResultColumn = { head: 'OVERLAPS', of: ({ tally }) => formatCount(tally.overlaps) }

export function formatTable(rows: readonly Row[], found: readonly ReportedViolation[]): string {
  const breaks = rows[0]?.setting.breaks
  const columns = breaks ? COLUMNS.toSpliced(5, 0, OVERLAPS) : COLUMNS
  const cells = columns.map(({ head, of }) => {
    const texts = rows.map(of)
    const width = Math.max(head.length, ...texts.map((text) => text.length))
    // Right-align numbers.
    return texts.map((text) => (/^[\d,]+$/.test(text) && head !== 'FINGERPRINT' ? text.padStart(width) : text))
  })
  const lines = rows.map((_, row) => cells.map((column) => column[row] ?? ''))
  return `${table(columns, lines, terminalSize()?.columns ?? null)}\n${summarize(rows, found)}\n`
}

function summarize(rows: readonly Row[], found: readonly ReportedViolation[]): string {
  const total = (of: (row: Row) => number) => formatCount(rows.reduce((sum, row) => sum + of(row), 0))
  const schedules = total(({ tally }) => tally.schedules)
  const breaks = rows[0]?.setting.breaks
  const overlap = breaks === 'pause' ? 'A client wrote during another lease' : 'Leases overlapped'
  const expected = breaks && [
    `Deliberate fault: ${BROKEN[breaks]}.`,
    `${overlap} in ${total(({ tally }) => tally.overlaps)} of ${schedules} schedules. Leases cannot prevent this.`,
  ]
  const fenced = found.some(({ check }) => check === 'resource')
    ? 'Fencing did not refuse every stale write.'
    : `Fencing refused every stale write (${total(({ tally }) => tally.refused)} in total).`
  const exclusion = rows[0]?.setting.workload === 'semaphore' ? 'one holder per permit' : 'one holder at a time'
  const clean = `No violation in ${schedules} schedules: ${exclusion}, increasing fences, no lost writes.`
  const all = found.flatMap(({ check, message, again }) => [
    `Violation (${check}): ${firstLine(message)}`,
    `  ${again}`,
  ])
  return [...(expected ? [...expected, fenced] : found.length === 0 ? [clean] : []), ...all].join('\n')
}

const firstLine = (message: string): string => printable(message.split('\n')[0] ?? '')

export const rowJson = (row: Row) => {
  const { setting, first, tally } = row
  const { schedules, leases, writes, refused, overlaps, failures, fingerprint } = tally
  return {
    members: setting.members,
    memory: setting.memory,
    break: setting.breaks ?? null,
    workload: workloadOf(setting),
    first,
    schedules,
    leases,
    writes,
    refused,
    atOnce: overlaps,
    violations: failures.length,
    perSecond: Math.round(perSecond(row)),
    fingerprint: hexadecimal(fingerprint),
  }
}
