/** `holdfast simulate --seed S` prints the timeline of one schedule. */

import { writeFileSync } from 'node:fs'
import { EXIT, usageError } from '../../../src/cli/exit.js'
import { describeOpenError } from '../../../src/cli/output/file-errors.js'
import { print, printable, say } from '../../../src/cli/output/output.js'
import { terminalSize } from '../../../src/cli/output/screen.js'
import { wrap } from '../../../src/cli/output/wrap.js'
import { getOption, has, type Parsed } from '../../../src/cli/parser/args.js'
import type { Schedule } from '../../simulation/index.js'
import { workloadOf } from '../../simulation/setting.js'
import { type FaultFilter, parseFaultFilter } from './fault-filter.js'
import { parseSeed, parseSettings, replayCommand } from './options.js'
import { createFenceRenumberer, type Replay, replayJson } from './replay.js'
import { renderSvg } from './svg.js'
import { createLanes, formatTimeline, LEGEND } from './timeline.js'
import { withSimulators } from './workers.js'

export async function runSingleSeed(parsed: Parsed): Promise<number> {
  const seed = parseSeed(parsed)
  const [setting, another] = parseSettings(parsed, ['lost'])
  if (!setting || another) throw usageError('--seed requires a single value for --members')
  const given = getOption(parsed, 'only')
  const filter = given === undefined ? null : parseFaultFilter(given)
  const replay = await withSimulators(1, (simulator) => simulator.run('replay', setting, seed, filter))
  const unknown = filter?.find((each) => typeof each === 'number' && each > replay.incidents)
  if (unknown !== undefined)
    throw usageError(
      `--only: unknown fault ${unknown} (this schedule has ${replay.incidents}); see ${replayCommand(setting, seed)}`,
    )
  const svg = getOption(parsed, 'svg')
  if (svg !== undefined) writeSvg(svg, replay, replayCommand(setting, seed, filter))
  if (has(parsed, 'json')) await print(`${JSON.stringify(replayJson(replay), null, 2)}\n`)
  else await print(formatReplay(replay, filter))
  if (svg !== undefined) say(`wrote ${svg}`)
  return replay.violations.length > 0 ? EXIT.no : EXIT.ok
}

function writeSvg(path: string, replay: Replay, title: string): void {
  try {
    writeFileSync(path, renderSvg(replay, title))
  } catch (error) {
    const reason = describeOpenError((error as NodeJS.ErrnoException).code)
    throw usageError(`--svg must be a writable file, but got ${JSON.stringify(path)}: ${reason}`)
  }
}

function formatReplay(replay: Replay, filter: FaultFilter | null): string {
  const { schedule, moments, writes, violations, expected } = replay
  const width = terminalSize()?.columns ?? null
  const wrapText = (text: string) => (width === null ? [text] : wrap(text, width))
  const renumber = createFenceRenumberer(replay)
  const named = moments.map((moment) => ({ ...moment, what: renumber(moment.what) }))
  const formatViolations = (kind: string, all: Replay['violations']) =>
    all.flatMap(({ check, message }) => {
      const [first = '', ...stack] = message.split('\n').map(printable).map(renumber)
      return [...wrapText(`${kind} (${check}): ${first}`), ...stack]
    })
  const refused = writes.filter(({ outcome }) => outcome === 'refused').length
  const clean = `No violation. Writes: ${writes.length - refused} accepted, ${refused} refused by fencing.`
  return [
    ...formatHeader(schedule, filter).flatMap(wrapText),
    '',
    ...formatTimeline(named, width, createLanes(replay)),
    '',
    ...formatViolations(`Expected with --break ${schedule.breaks}`, expected),
    ...(violations.length > 0 ? formatViolations('Violation', violations) : wrapText(clean)),
    '',
  ].join('\n')
}

function formatHeader(schedule: Schedule, filter: FaultFilter | null): string[] {
  const { seed, members, memory, breaks, weather } = schedule
  const workload = workloadOf(schedule)
  const feature = workload ? `, --workload ${workload}` : ''
  const percent = (value: number) => `${Math.round(value * 1_000) / 10}%`
  const assumption = breaks ? `, --break ${breaks}` : ''
  const subset = filter ? ', selected faults only' : ''
  const { delayMs, loss, duplicates } = weather
  return [
    `Seed ${seed}, ${members} members, data ${memory} on restart${assumption}${feature}${subset}.`,
    `Network: delay up to ${delayMs[1]} ms, ${percent(loss)} loss, ${percent(duplicates)} duplicates.`,
    'Client Z starts after a majority has recovered. Fencing tokens are renumbered from 1.',
    LEGEND,
  ]
}
