/** `holdfast simulate --seed S` prints the timeline of one schedule. */
import { writeFileSync } from 'node:fs'
import type { Schedule } from '../../simulation/index.js'
import { has, optionOf, type Parsed } from '../parser/args.js'
import { EXIT, usageError } from '../exit.js'
import { wrap } from '../parser/help.js'
import { print, printable, say } from '../output/output.js'
import { terminalSize } from '../output/screen.js'
import { whyNotWritten } from '../output/file-errors.js'
import { withSimulators } from '../simulators.js'
import { again, seedOf, settingsOf } from './asked.js'
import { type Culprits, culpritsOf } from './culprits.js'
import { LEGEND, lanesOf } from './lanes.js'
import { picture } from './picture.js'
import { fencesInOrder, type Replay, replayJson } from './replay.js'
import { timeline } from './timeline.js'

export async function one(parsed: Parsed): Promise<number> {
  const seed = seedOf(parsed)
  const [setting, another] = settingsOf(parsed, ['lost'])
  if (!setting || another) throw usageError('--seed requires a single value for --members')
  const given = optionOf(parsed, 'only')
  const culprits = given === undefined ? null : culpritsOf(given)
  const replay = await withSimulators(1, (simulator) => simulator.ask('replay', setting, seed, culprits))
  const unknown = culprits?.find((each) => typeof each === 'number' && each > replay.incidents)
  if (unknown !== undefined)
    throw usageError(
      `--only: no fault ${unknown} in this schedule, which has ${replay.incidents}; see ${again(setting, seed)}`,
    )
  const svg = optionOf(parsed, 'svg')
  if (svg !== undefined) writeSvg(svg, replay, again(setting, seed, culprits))
  if (has(parsed, 'json')) await print(`${JSON.stringify(replayJson(replay), null, 2)}\n`)
  else await print(formatReplay(replay, culprits))
  if (svg !== undefined) say(`wrote ${svg}`)
  return replay.violations.length > 0 ? EXIT.no : EXIT.ok
}

function writeSvg(path: string, replay: Replay, title: string): void {
  try {
    writeFileSync(path, picture(replay, title))
  } catch (error) {
    const reason = whyNotWritten((error as NodeJS.ErrnoException).code)
    throw usageError(`--svg must be a writable file, but got ${JSON.stringify(path)}: ${reason}`)
  }
}

function formatReplay(replay: Replay, culprits: Culprits | null): string {
  const { schedule, moments, writes, violations, expected } = replay
  const width = terminalSize()?.columns ?? null
  const fit = (text: string) => (width === null ? [text] : wrap(text, width))
  const inOrder = fencesInOrder(replay)
  const named = moments.map((moment) => ({ ...moment, what: inOrder(moment.what) }))
  const formatViolations = (kind: string, all: Replay['violations']) =>
    all.flatMap(({ check, message }) => {
      const [first = '', ...stack] = message.split('\n').map(printable).map(inOrder)
      return [...fit(`${kind} (${check}): ${first}`), ...stack]
    })
  const refused = writes.filter(({ outcome }) => outcome === 'refused').length
  const clean = `No violation. Writes: ${writes.length - refused} accepted, ${refused} refused by fencing.`
  return [
    ...formatHeader(schedule, culprits).flatMap(fit),
    '',
    ...timeline(named, width, lanesOf(replay)),
    '',
    ...formatViolations(`Expected with --break ${schedule.breaks}`, expected),
    ...(violations.length > 0 ? formatViolations('Violation', violations) : fit(clean)),
    '',
  ].join('\n')
}

function formatHeader({ seed, members, memory, breaks, weather }: Schedule, culprits: Culprits | null): string[] {
  const percent = (value: number) => `${Math.round(value * 1_000) / 10}%`
  const assumption = breaks ? `, --break ${breaks}` : ''
  const subset = culprits ? ', selected faults only' : ''
  const { delayMs, loss, duplicates } = weather
  return [
    `Seed ${seed}, ${members} members, data ${memory} on restart${assumption}${subset}.`,
    `Network: delay up to ${delayMs[1]} ms, ${percent(loss)} loss, ${percent(duplicates)} duplicates.`,
    'Client Z starts after all faults have ended. Fencing tokens are renumbered from 1.',
    LEGEND,
  ]
}
