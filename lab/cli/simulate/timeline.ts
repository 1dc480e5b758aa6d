/** Formats simulation events as a text timeline. */

import { printable } from '../../../src/cli/output/output.js'
import { padToWidth } from '../../../src/cli/output/width.js'
import { wrap } from '../../../src/cli/output/wrap.js'
import { maxOf } from '../../../src/util/extremes.js'
import type { Moment } from '../../simulation/index.js'
import { clientNames, listFaultPeriods, type Replay, serverNames } from './replay.js'

/** A timeline row. Consecutive repetitions of an action by the same actor share a row. */
interface TimelineRow extends Moment {
  /** The distinct results of the repetitions. */
  readonly results: Set<string>
  times: number
  until: number
}

/** The columns that show one state symbol per client and server. */
interface Lanes {
  readonly head: string
  readonly at: (ms: number) => string
}
const NO_LANES: Lanes = { head: '', at: () => '' }

/** The text column is never wrapped to less than this width. */
const MIN_TEXT_WIDTH = 24

/** Returns the lines of the timeline, wrapped to `width` unless it is `null`. */
export function formatTimeline(moments: readonly Moment[], width: number | null, lanes: Lanes = NO_LANES): string[] {
  const lines = joinSimultaneous(foldRepeats(moments).map((line) => ({ ...line, what: formatRow(line) })))
  const shown = lines.map(({ at }) => at.toFixed(1))
  const time = maxOf(
    shown.map(({ length }) => length),
    2,
  )
  const who = maxOf(
    lines.map((line) => line.who.length),
    3,
  )
  const number = lines.some(({ incident }) => incident?.number !== undefined) ? 5 : 0
  const row = (ms: string, state: string, name: string, label: string, text: string) =>
    `${ms.padStart(time)}  ${state}${state && '  '}${name.padEnd(who)}  ${label.padEnd(number)}${text}`.trimEnd()
  const taken = row('', padToWidth('', lanes.head.length), '', '', '|').length - 1
  const room = width === null ? Number.POSITIVE_INFINITY : Math.max(width - taken, MIN_TEXT_WIDTH)
  return [
    row('ms', lanes.head, 'who', '', 'what'),
    ...lines.flatMap((line, index) => {
      const { at, incident } = line
      const label = incident?.number === undefined ? '' : `[${incident.number}]`
      return wrap(line.what, room).map((part, partIndex) =>
        partIndex === 0
          ? row(shown[index] ?? '', lanes.at(at), line.who, label, part)
          : row('', lanes.at(at), '', '', `  ${part}`),
      )
    }),
  ]
}

function foldRepeats(moments: readonly Moment[]): TimelineRow[] {
  const lines: TimelineRow[] = []
  const lastOf = new Map<string, TimelineRow>()
  for (const moment of moments) {
    const { at, who } = moment
    const [what, result] = splitResult(moment.what)
    const last = lastOf.get(who)
    if (last && last.what === what && !last.incident && !moment.incident) {
      if (result) last.results.add(result)
      last.times++
      last.until = at
      continue
    }
    const line = { ...moment, what, results: new Set(result ? [result] : []), times: 1, until: at }
    lines.push(line)
    lastOf.set(who, line)
  }
  return lines
}

/** Joins an actor's simultaneous events into one row. Faults keep their own rows, because they are numbered. */
function joinSimultaneous(lines: readonly Moment[]): Moment[] {
  const result: Moment[] = []
  for (const line of lines) {
    const before = result.at(-1)
    if (before?.who === line.who && before.at === line.at && !before.incident && !line.incident)
      result[result.length - 1] = { ...before, what: `${before.what}; ${line.what}` }
    else result.push(line)
  }
  return result
}

/** Splits a text such as `attempt: held` into its action and result. */
function splitResult(text: string): readonly [what: string, result: string | undefined] {
  const colon = text.indexOf(': ')
  return colon === -1 ? [text, undefined] : [text.slice(0, colon), text.slice(colon + 2)]
}

function formatRow({ what, results, times, until }: TimelineRow): string {
  const suffix = results.size > 0 ? `: ${[...results].join(', ')}` : ''
  return printable(`${what}${suffix}${times > 1 ? ` (${times} times until ${until.toFixed(1)})` : ''}`)
}

export const LEGEND = '┃ holds the key, │ running, ╏ ╎ the same while paused or hung, · down or killed.'

/** Draws the timeline columns that show the state of each client and server. */
export function createLanes(replay: Replay): Lanes {
  const faults = listFaultPeriods(replay)
  const [clients, servers] = [clientNames(replay), serverNames(replay)]
  const symbolFor = (who: string, ms: number): string => {
    const now = faults.filter((each) => each.who === who && each.from <= ms && ms < each.until)
    const is = (...kinds: string[]) => now.some(({ what }) => kinds.includes(what.kind))
    if (is('kill', 'crash')) return '·'
    const isStopped = is('pause', 'sleep', 'hang')
    const isHolder = replay.holds.some((hold) => hold.who === who && hold.from <= ms && ms < hold.until)
    return isHolder ? (isStopped ? '╏' : '┃') : isStopped ? '╎' : '│'
  }
  const row = (symbol: (who: string) => string) =>
    [clients, servers].map((group) => group.map(symbol).join(' ')).join('   ')
  return { head: row((who) => who.replace('server ', '')), at: (ms) => row((who) => symbolFor(who, ms)) }
}
