/** Describes the service's work for the terminal and the HTML report. */

import { formatDuration } from '../../../src/util/format-duration.js'
import { wasOverloaded } from '../../torture/service/checks.js'
import type { ServiceResult } from '../../torture/service/result.js'

type Second = ServiceResult['seconds'][number]

const CHART_COLUMNS = 66
const LEVELS = '▁▂▃▄▅▆▇'

export const PERIOD_COLUMNS = ['After', 'Calls failed', 'Median', 'Slots missed', 'No leader', 'Lost', 'Longest wait']

const optional = (ms: number | null): string => (ms ? formatDuration(ms) : '-')

export const periodRows = ({ periods }: ServiceResult): string[][] =>
  periods.map((period) => [
    period.fault ?? 'start',
    `${period.failed} of ${period.calls}`,
    optional(period.medianCallMs),
    `${period.missed} of ${period.slots}`,
    optional(period.leaderlessMs),
    `${period.lostLeases}`,
    optional(period.longestWaitMs),
  ])

export const describeRules = ({ recoveryMs, waitLimitMs }: ServiceResult): string =>
  `Judged from ${formatDuration(recoveryMs)} after each fault, plus any grace period. ` +
  `A call or a wait may take ${formatDuration(waitLimitMs)}.`

export function overloadCaveat({ periods }: ServiceResult): string[] {
  const period = periods.find(wasOverloaded)
  if (!period) return []
  const delays = `${period.lagMs} ms late on average and ${period.stallMs} ms at worst`
  return [`The machine was overloaded, which can fail the checks of work done: timers were ${delays}.`]
}

/** A full block means that everything was done, and a dot that nothing was. */
const block = (share: number): string =>
  share >= 1 ? '█' : share > 0 ? LEVELS.charAt(Math.floor(share * LEVELS.length)) : '·'

/** Draws the share of the work that was done over time, with one line for each kind of work. */
export function workChart({ seconds, periods }: ServiceResult): string[] {
  if (seconds.length === 0) return []
  const size = Math.ceil(seconds.length / CHART_COLUMNS)
  const columns = Array.from({ length: Math.ceil(seconds.length / size) }, (_, index) =>
    seconds.slice(index * size, (index + 1) * size),
  )
  const line = (name: string, draw: (column: Second[]) => string) =>
    `${name.padEnd(8)}${columns.map(draw).join('')}`.trimEnd()
  const done = (undone: (second: Second) => number, due: (second: Second) => number) => (column: Second[]) => {
    const sum = (pick: typeof due) => column.reduce((total, second) => total + pick(second), 0)
    return block(1 - sum(undone) / Math.max(sum(due), 1))
  }
  const isJudged = ({ atMs }: Second) => periods.some(({ fromMs, untilMs }) => fromMs <= atMs && atMs < untilMs)
  return [
    `Work done, ${size} s to a column:`,
    line(
      'Calls',
      done(
        ({ failed }) => failed,
        ({ calls }) => calls,
      ),
    ),
    line(
      'Slots',
      done(
        ({ missed }) => missed,
        ({ slots }) => slots,
      ),
    ),
    line(
      'Leader',
      done(
        ({ leaderlessMs }) => leaderlessMs,
        () => 1_000,
      ),
    ),
    line(
      'Turns',
      done(
        ({ turns }) => (turns > 0 ? 0 : 1),
        () => 1,
      ),
    ),
    line('Judged', (column) => (2 * column.filter(isJudged).length > column.length ? '^' : ' ')),
  ]
}
