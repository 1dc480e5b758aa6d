/** `holdfast simulate --seed S`: what happened in one schedule. */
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
  if (!setting || another) throw usageError('--seed is for one number of --members; give one')
  const given = optionOf(parsed, 'only')
  const culprits = given === undefined ? null : culpritsOf(given)
  const replay = await withSimulators(1, (simulator) => simulator.ask('replay', setting, seed, culprits))
  const stranger = culprits?.find((each) => typeof each === 'number' && each > replay.incidents)
  if (stranger !== undefined)
    throw usageError(
      `--only names incident ${stranger}, but this schedule has ${replay.incidents}: ${again(setting, seed)}`,
    )
  const svg = optionOf(parsed, 'svg')
  if (svg !== undefined) draw(svg, replay, again(setting, seed, culprits))
  if (has(parsed, 'json')) await print(`${JSON.stringify(replayJson(replay), null, 2)}\n`)
  else await print(told(replay, culprits))
  if (svg !== undefined) say(`drawn into ${svg}`)
  return replay.violations.length > 0 ? EXIT.no : EXIT.ok
}

function draw(path: string, replay: Replay, title: string): void {
  try {
    writeFileSync(path, picture(replay, title))
  } catch (error) {
    throw usageError(
      `--svg must be a file that can be written, but got ${JSON.stringify(path)}: ${whyNotWritten((error as NodeJS.ErrnoException).code)}`,
    )
  }
}

function told(replay: Replay, culprits: Culprits | null): string {
  const { schedule, moments, writes, violations, expected } = replay
  const width = terminalSize()?.columns ?? null
  const fitted = (text: string) => (width === null ? [text] : wrap(text, width))
  const inOrder = fencesInOrder(replay)
  const named = moments.map((moment) => ({ ...moment, what: inOrder(moment.what) }))
  const broken = (kind: string, all: Replay['violations']) =>
    all.flatMap(({ check, message }) => {
      const [first = '', ...stack] = message.split('\n').map(printable).map(inOrder)
      return [...fitted(`${kind} (${check}): ${first}`), ...stack]
    })
  const refused = writes.filter(({ outcome }) => outcome === 'refused').length
  const clean = `No violation. Writes: ${writes.length - refused} accepted, ${refused} that came too late refused for their fence.`
  return [
    ...head(schedule, culprits).flatMap(fitted),
    '',
    ...timeline(named, width, lanesOf(replay)),
    '',
    ...broken(`Expected with --break ${schedule.breaks}`, expected),
    ...(violations.length > 0 ? broken('Violation', violations) : fitted(clean)),
    '',
  ].join('\n')
}

function head({ seed, members, memory, breaks, weather }: Schedule, culprits: Culprits | null): string[] {
  const part = (value: number) => `${Math.round(value * 1_000) / 10} %`
  const broken = breaks ? `, ${breaks} on purpose` : ''
  const less = culprits ? ', and only a part of what goes wrong' : ''
  return [
    `Seed ${seed}, ${members} members, memory ${memory} in a restart${broken}${less}.`,
    `Messages take up to ${weather.delayMs[1]} ms; ${part(weather.loss)} are lost (loss), ${part(weather.duplicates)} arrive twice (duplicates).`,
    'Z comes last, when nothing goes wrong any more. Fences are numbered in their order.',
    LEGEND,
  ]
}
