/** What many schedules came to, for people and as data. */
import type { Assumption } from '../../simulation/setting.js'
import { type Column, table } from '../output/layout.js'
import { printable } from '../output/output.js'
import { terminalSize } from '../output/screen.js'
import type { Found, Row } from './many.js'

/** `12,345` */
export const counted = (value: number): string => Math.round(value).toLocaleString('en-US')
const hexadecimal = (fingerprint: number): string => fingerprint.toString(16).padStart(8, '0')
const perSecond = ({ tally, ms }: Row): number => (tally.schedules / Math.max(ms, 1)) * 1_000

/** What is done where an assumption is broken on purpose. */
const BROKEN: Record<Assumption, string> = {
  'clock-jump': 'the clocks of a majority of servers leap forward while the key is held',
  failover: 'a majority of servers is replaced by copies that know nothing, and nothing tells',
  pause: 'every other holder is paused for longer than its lease lasts, right before it writes',
  restart: 'a majority of servers restarts, and grants again at once',
}

interface Cells extends Column {
  readonly of: (row: Row) => string
}

const COLUMNS: readonly Cells[] = [
  { head: 'MEMBERS', of: ({ setting }) => String(setting.members) },
  { head: 'MEMORY', of: ({ setting }) => setting.memory },
  { head: 'SCHEDULES', of: ({ tally }) => counted(tally.schedules) },
  { head: 'LEASES', of: ({ tally }) => counted(tally.leases), leaveOut: 3 },
  { head: 'LATE WRITES REFUSED', of: ({ tally }) => counted(tally.refused), leaveOut: 4 },
  { head: 'VIOLATIONS', of: ({ tally }) => counted(tally.failures.length) },
  { head: 'A SECOND', of: (row) => counted(perSecond(row)), leaveOut: 1 },
  { head: 'FINGERPRINT', of: ({ tally }) => hexadecimal(tally.fingerprint), leaveOut: 2 },
]
const AT_ONCE: Cells = { head: 'TWO AT ONCE', of: ({ tally }) => counted(tally.overlaps) }

export function tableOf(rows: readonly Row[], found: readonly Found[]): string {
  const breaks = rows[0]?.setting.breaks
  const columns = breaks ? COLUMNS.toSpliced(5, 0, AT_ONCE) : COLUMNS
  const cells = columns.map(({ head, of }) => {
    const texts = rows.map(of)
    const width = Math.max(head.length, ...texts.map((text) => text.length))
    // Numbers are compared by their ends.
    return texts.map((text) => (/^[\d,]+$/.test(text) && head !== 'FINGERPRINT' ? text.padStart(width) : text))
  })
  const lines = rows.map((_, row) => cells.map((column) => column[row] ?? ''))
  return `${table(columns, lines, terminalSize()?.columns ?? null)}\n${verdict(rows, found)}\n`
}

function verdict(rows: readonly Row[], found: readonly Found[]): string {
  const total = (of: (row: Row) => number) => counted(rows.reduce((sum, row) => sum + of(row), 0))
  const schedules = total(({ tally }) => tally.schedules)
  const breaks = rows[0]?.setting.breaks
  const expected = breaks && [
    `Broken on purpose: ${BROKEN[breaks]}.`,
    `Two ${breaks === 'pause' ? 'acted' : 'held the key'} at once in ${total(({ tally }) => tally.overlaps)} of ${schedules} schedules. That is expected: no lease can prevent it then.`,
  ]
  const isRefused = !found.some(({ check }) => check === 'resource')
  const fenced = `${isRefused ? 'Every' : 'Not every'} write that came too late was refused for its fence${isRefused ? `: ${total(({ tally }) => tally.refused)} of them` : ''}.`
  const clean = `No violation in ${schedules} schedules: one holder at a time, fences that grow, no write lost.`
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
