/** `holdfast simulate --seeds N` prints totals for each setting and a replay command for each failed check. */
import { constants } from 'node:os'
import { EXIT, signalExitCode } from '../../../src/cli/exit.js'
import { print } from '../../../src/cli/output/output.js'
import { has, type Parsed } from '../../../src/cli/parser/args.js'
import { systemEnvironment } from '../../../src/runtime/environment.js'
import { NOTHING, sum } from '../../simulation/campaign.js'
import type { CheckName, Setting } from '../../simulation/index.js'
import { parseSeedRange, parseSettings, replayCommand } from './options.js'
import { Progress } from './progress.js'
import { createFenceRenumberer } from './replay.js'
import { formatTable, type ReportedViolation, type Row, rowJson } from './table.js'
import { type Simulator, withSimulators } from './workers.js'

/** The number of schedules per worker request. Small batches let all workers finish at about the same time. */
const BATCH_SIZE = 10

export async function runCampaign(parsed: Parsed): Promise<number> {
  const settings = parseSettings(parsed, ['kept', 'lost'])
  const { count, first, jobs } = parseSeedRange(parsed)
  const progress = new Progress(settings.length * count)
  const stop = watchSignals()
  const { rows, found } = await withSimulators(Math.min(jobs, Math.ceil(count / BATCH_SIZE)), async (one, all) => {
    const rows: Row[] = []
    try {
      for (const setting of settings)
        if (stop.by === null) rows.push(await runSetting(setting, first, count, all, () => stop.by !== null, progress))
    } finally {
      progress.close()
    }
    return { rows, found: await shrinkFailures(rows, one) }
  })
  if (has(parsed, 'json'))
    await print(`${JSON.stringify({ settings: rows.map(rowJson), violations: found }, null, 2)}\n`)
  else await print(formatTable(rows, found))
  if (stop.by !== null) return signalExitCode(constants.signals[stop.by])
  return found.length > 0 ? EXIT.no : EXIT.ok
}

async function runSetting(
  setting: Setting,
  first: number,
  count: number,
  simulators: readonly Simulator[],
  isStopped: () => boolean,
  progress: Progress,
): Promise<Row> {
  const { clock } = systemEnvironment()
  const startedAt = clock.now()
  const end = first + count
  let next = first
  let tally = NOTHING
  const play = async (simulator: Simulator) => {
    while (next < end && !isStopped()) {
      const size = Math.min(BATCH_SIZE, end - next)
      const from = next
      next += size
      const part = await simulator.run('campaign', setting, from, size)
      // Read `tally` only after the await, because other workers update it in the meantime.
      tally = sum(tally, part)
      progress.add(size)
    }
  }
  await Promise.all(simulators.map(play))
  return { setting, first, tally, ms: clock.now() - startedAt }
}

/** For each failed check, shrinks the schedule with the lowest seed, so the report does not depend on worker timing. */
async function shrinkFailures(rows: readonly Row[], simulator: Simulator): Promise<ReportedViolation[]> {
  const firsts = new Map<CheckName, { readonly seed: number; readonly setting: Setting }>()
  for (const { setting, tally } of rows) {
    const failures = [...tally.failures].sort((a, b) => a.seed - b.seed)
    for (const { seed, violations } of failures)
      for (const { check } of violations) if (!firsts.has(check)) firsts.set(check, { seed, setting })
  }
  const found: ReportedViolation[] = []
  for (const [check, { seed, setting }] of firsts) {
    const filter = await simulator.run('shrink', setting, seed, check)
    const replay = await simulator.run('replay', setting, seed, filter)
    const message = replay.violations.find((violation) => violation.check === check)?.message ?? ''
    found.push({
      check,
      message: createFenceRenumberer(replay)(message),
      seed,
      again: replayCommand(setting, seed, filter),
    })
  }
  return found
}

/** Records a termination signal so that partial results can be printed. Repeating the signal kills the process. */
function watchSignals(): { readonly by: NodeJS.Signals | null } {
  const stop: { by: NodeJS.Signals | null } = { by: null }
  for (const signal of ['SIGINT', 'SIGTERM', 'SIGHUP'] as const) {
    process.once(signal, () => {
      stop.by ??= signal
    })
  }
  return stop
}
