import { DEFAULTS } from '../../core/options.js'
import { describePause, mayBeRunning, UNVERIFIED } from '../../display/job-reasons.js'
import { remedies } from '../../display/remedies.js'
import { commandLine } from '../../display/shell.js'
import { unfinishedTime } from '../../jobs/control/unfinished.js'
import { JOBS } from '../../jobs/shared.js'
import { checkStore } from '../../jobs/store-problems.js'
import { systemEnvironment } from '../../runtime/environment.js'
import { EXIT } from '../exit.js'
import { describeHolding } from '../output/holdings.js'
import { formatHistory } from '../output/jobs.js'
import { print, say } from '../output/output.js'
import { terminalSize } from '../output/screen.js'
import type { Parsed } from '../parser/args.js'
import { readFlags } from '../parser/flags.js'
import { HISTORY_FLAGS } from '../specs/jobs.js'
import {
  assertNamespaceConfirmed,
  describeTarget,
  resolveTarget,
  suggestCommand,
  type Target,
} from '../stores/target.js'
import { storeUrlHint } from '../stores/url-hint.js'
import { printStoreCheck } from '../warnings.js'
import { parseKey, withLeases } from './common.js'

/** `holdfast history`: prints or clears the runs of a job. Exits with 1 if it has no history. */
export async function history(parsed: Parsed): Promise<number> {
  const key = parseKey(parsed)
  const target = resolveTarget(parsed)
  const { isClear, json = false, futureSlots = false } = readFlags(parsed, HISTORY_FLAGS)
  const found = await (isClear ? clear(key, target, json, futureSlots) : report(key, target, json))
  if (found) return EXIT.ok
  const list = commandLine('jobs', target.args)
  const advice = storeUrlHint(key) || `; only cron, --once-per and --slot record runs; to list the jobs: ${list}`
  if (!json) say(`${JSON.stringify(key)} has no history ${describeTarget(target)}${advice}`)
  return EXIT.no
}

async function report(key: string, target: Target, json: boolean): Promise<boolean> {
  // The holder may be what keeps the job from running.
  const [job, holding, check] = await withLeases(target, (leases) =>
    Promise.all([
      leases.history(key, { details: true }),
      json ? null : leases.inspect(key).catch(() => null),
      json ? { problems: [] } : checkStore(leases[JOBS], [key]),
    ]),
  )
  printStoreCheck(check)
  if (json) await print(`${JSON.stringify(job, null, 2)}\n`)
  else if (job) {
    const wall = systemEnvironment().clock.wall()
    const isUnverified = mayBeRunning(job, check.problems)
    const more = [
      ['caution', isUnverified ? UNVERIFIED : undefined],
      ['lease', holding ? describeHolding(holding) : undefined],
      ['store', target.location],
      ['namespace', target.namespace ?? DEFAULTS.namespace],
      ...remedies(job, (command, ...flags) => suggestCommand(target, command, key, ...flags), wall).filter(
        ([purpose]) => !isUnverified || purpose === 'to resume',
      ),
    ] as const
    await print(formatHistory(job, more, wall, terminalSize()?.columns ?? null))
  }
  return job !== null
}

async function clear(key: string, target: Target, json: boolean, futureSlots: boolean): Promise<boolean> {
  assertNamespaceConfirmed(target)
  const { time, cleared, pause } = await withLeases(target, async (leases) => ({
    time: await leases.history(key).then(
      (job) => job && unfinishedTime(job),
      () => undefined,
    ),
    cleared: await leases.clearHistory(key, { futureSlots }),
    pause: (await leases.history(key).catch(() => null))?.pause,
  }))
  if (json) await print(`${JSON.stringify({ key, cleared, pause })}\n`)
  else if (cleared)
    say(`cleared the history of ${JSON.stringify(key)}; ${futureSlots ? 'past ' : ''}slots that have run stay used`)
  const rerun = time && suggestCommand(target, 'trigger', key, '--planned-at', time.toJSON())
  if (rerun)
    say(`warning: a batch was unfinished, and a new run repeats its items without asking; to continue: ${rerun}`)
  if (pause && !json)
    say(`${JSON.stringify(key)} stays ${describePause(pause)}; to resume: ${suggestCommand(target, 'resume', key)}`)
  return cleared
}
