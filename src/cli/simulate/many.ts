/** `holdfast simulate --seeds N`: a row for each setting, and for each rule that was broken the line that shows it. */
import { constants } from 'node:os'
import { systemEnvironment } from '../../runtime/environment.js'
import { NOTHING, sum } from '../../simulation/campaign.js'
import type { CheckName, Setting, Tally, Violation } from '../../simulation/index.js'
import { has, type Parsed } from '../parser/args.js'
import { EXIT, exitOfSignal } from '../exit.js'
import { print } from '../output/output.js'
import { type Simulator, withSimulators } from '../simulators.js'
import { again, seedsOf, settingsOf } from './asked.js'
import { Progress } from './progress.js'
import { fencesInOrder } from './replay.js'
import { rowJson, tableOf } from './table.js'

/** What one simulator plays before it asks for more: short enough that all end at about the same time. */
const SHARE = 10

export interface Row {
  readonly setting: Setting
  readonly first: number
  readonly tally: Tally
  readonly ms: number
}

/** The first schedule that broke a rule, with as little going wrong in it as it takes. */
export interface Found extends Violation {
  readonly seed: number
  /** The command that shows it. */
  readonly again: string
}

export async function many(parsed: Parsed): Promise<number> {
  const settings = settingsOf(parsed, ['kept', 'lost'])
  const { count, first, jobs } = seedsOf(parsed)
  const progress = new Progress(settings.length * count)
  const stop = signalled()
  const { rows, found } = await withSimulators(Math.min(jobs, Math.ceil(count / SHARE)), async (one, all) => {
    const rows: Row[] = []
    try {
      for (const setting of settings)
        if (stop.by === null) rows.push(await rowOf(setting, first, count, all, () => stop.by !== null, progress))
    } finally {
      progress.close()
    }
    return { rows, found: await foundIn(rows, one) }
  })
  if (has(parsed, 'json'))
    await print(`${JSON.stringify({ settings: rows.map(rowJson), violations: found }, null, 2)}\n`)
  else await print(tableOf(rows, found))
  if (stop.by !== null) return exitOfSignal(constants.signals[stop.by])
  return found.length > 0 ? EXIT.no : EXIT.ok
}

async function rowOf(
  setting: Setting,
  first: number,
  count: number,
  simulators: readonly Simulator[],
  isStopped: () => boolean,
  progress: Progress,
): Promise<Row> {
  const { clock } = systemEnvironment()
  const began = clock.now()
  const end = first + count
  let next = first
  let tally = NOTHING
  const play = async (simulator: Simulator) => {
    while (next < end && !isStopped()) {
      const share = Math.min(SHARE, end - next)
      const from = next
      next += share
      const part = await simulator.ask('campaign', setting, from, share)
      // Added only now: the others have gone on meanwhile.
      tally = sum(tally, part)
      progress.add(share)
    }
  }
  await Promise.all(simulators.map(play))
  return { setting, first, tally, ms: clock.now() - began }
}

/** For each rule the smallest seed that broke it, whoever played it and whenever. */
async function foundIn(rows: readonly Row[], simulator: Simulator): Promise<Found[]> {
  const firsts = new Map<CheckName, { readonly seed: number; readonly setting: Setting }>()
  for (const { setting, tally } of rows) {
    const failures = [...tally.failures].sort((a, b) => a.seed - b.seed)
    for (const { seed, violations } of failures)
      for (const { check } of violations) if (!firsts.has(check)) firsts.set(check, { seed, setting })
  }
  const found: Found[] = []
  for (const [check, { seed, setting }] of firsts) {
    const culprits = await simulator.ask('shrink', setting, seed, check)
    const replay = await simulator.ask('replay', setting, seed, culprits)
    const message = replay.violations.find((violation) => violation.check === check)?.message ?? ''
    found.push({ check, message: fencesInOrder(replay)(message), seed, again: again(setting, seed, culprits) })
  }
  return found
}

/** A long run may be ended, and tells what it has seen until then. A second signal ends it at once. */
function signalled(): { readonly by: NodeJS.Signals | null } {
  const stop: { by: NodeJS.Signals | null } = { by: null }
  for (const signal of ['SIGINT', 'SIGTERM', 'SIGHUP'] as const) {
    process.once(signal, () => {
      stop.by ??= signal
    })
  }
  return stop
}
