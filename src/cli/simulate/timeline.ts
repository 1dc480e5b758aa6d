/** What happened, line by line: when, in which state everybody was, who, what. */
import type { Moment } from '../../simulation/index.js'
import { wrap } from '../parser/help.js'
import { printable } from '../output/output.js'
import { padded } from '../output/width.js'

/** One line: the same thing done again and again by somebody, with nothing between, is told once. */
interface Line extends Moment {
  /** What came of it, each once. */
  readonly results: Set<string>
  times: number
  until: number
}

/** One sign for everybody, at a moment. */
export interface Lanes {
  readonly head: string
  readonly at: (ms: number) => string
}
const NO_LANES: Lanes = { head: '', at: () => '' }

/** Narrower than this nothing can be read any more. */
const LEAST_TEXT = 24

/** `width`: of the terminal; `null` where there is none, and nothing is broken into lines. */
export function timeline(moments: readonly Moment[], width: number | null, lanes: Lanes = NO_LANES): string[] {
  const lines = joined(folded(moments).map((line) => ({ ...line, what: textOf(line) })))
  const shown = lines.map(({ at }) => at.toFixed(1))
  const time = Math.max(2, ...shown.map(({ length }) => length))
  const who = Math.max(3, ...lines.map((line) => line.who.length))
  const number = lines.some(({ incident }) => incident?.number !== undefined) ? 5 : 0
  const row = (ms: string, state: string, name: string, mark: string, text: string) =>
    `${ms.padStart(time)}  ${state}${state && '  '}${name.padEnd(who)}  ${mark.padEnd(number)}${text}`.trimEnd()
  const taken = row('', padded('', lanes.head.length), '', '', '|').length - 1
  const room = width === null ? Number.POSITIVE_INFINITY : Math.max(width - taken, LEAST_TEXT)
  return [
    row('ms', lanes.head, 'who', '', 'what'),
    ...lines.flatMap((line, index) => {
      const { at, incident } = line
      const mark = incident?.number === undefined ? '' : `[${incident.number}]`
      return wrap(line.what, room).map((part, place) =>
        place === 0
          ? row(shown[index] ?? '', lanes.at(at), line.who, mark, part)
          : row('', lanes.at(at), '', '', `  ${part}`),
      )
    }),
  ]
}

function folded(moments: readonly Moment[]): Line[] {
  const lines: Line[] = []
  const lastOf = new Map<string, Line>()
  for (const moment of moments) {
    const { at, who } = moment
    const [what, result] = partsOf(moment.what)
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

/** What somebody does in one instant is one line, but for what went wrong: that has a number. */
function joined(lines: readonly Moment[]): Moment[] {
  const result: Moment[] = []
  for (const line of lines) {
    const before = result.at(-1)
    if (before?.who === line.who && before.at === line.at && !before.incident && !line.incident)
      result[result.length - 1] = { ...before, what: `${before.what}; ${line.what}` }
    else result.push(line)
  }
  return result
}

/** `asks: held`: what was done, and what came of it. */
function partsOf(text: string): readonly [what: string, result: string | undefined] {
  const colon = text.indexOf(': ')
  return colon === -1 ? [text, undefined] : [text.slice(0, colon), text.slice(colon + 2)]
}

function textOf({ what, results, times, until }: Line): string {
  const came = results.size > 0 ? `: ${[...results].join(', ')}` : ''
  return printable(`${what}${came}${times > 1 ? ` (${times} times until ${until.toFixed(1)})` : ''}`)
}
