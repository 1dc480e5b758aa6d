import type { JobStatus } from '../../core/jobs/history/status.js'
import { DEFAULTS } from '../../core/options.js'
import { describePause, isAbandoned, isScheduled } from '../../display/job-reasons.js'
import { shellLine } from '../../display/shell.js'
import { isoTime } from '../../display/wall-time.js'
import { systemEnvironment } from '../../runtime/environment.js'
import { EXIT } from '../exit.js'
import { describeHolding } from '../output/holdings.js'
import { formatHistory } from '../output/jobs.js'
import { print, say } from '../output/output.js'
import { terminalSize } from '../output/screen.js'
import type { Parsed } from '../parser/args.js'
import { readFlags } from '../parser/flags.js'
import { HISTORY_FLAGS } from '../specs/jobs.js'
import { describeTarget, resolveTarget, suggestCommand, type Target } from '../stores/target.js'
import { storeUrlHint } from '../stores/url-hint.js'
import { parseKey, withLeases } from './common.js'

/** `holdfast history`: prints or clears the runs of a job. Exits with 1 if it has no history. */
export async function history(parsed: Parsed): Promise<number> {
  const key = parseKey(parsed)
  const target = resolveTarget(parsed)
  const { isClear, json = false, futureSlots = false } = readFlags(parsed, HISTORY_FLAGS)
  const found = await (isClear ? clear(key, target, json, futureSlots) : report(key, target, json))
  if (found) return EXIT.ok
  const list = shellLine(['holdfast', 'jobs', ...target.args])
  const advice = storeUrlHint(key) || `; only cron, --once-per and --slot record runs; to list the jobs: ${list}`
  if (!json) say(`${JSON.stringify(key)} has no history ${describeTarget(target)}${advice}`)
  return EXIT.no
}

async function report(key: string, target: Target, json: boolean): Promise<boolean> {
  // The holder may be what keeps the job from running.
  const [job, holding] = await withLeases(target, (leases) =>
    Promise.all([leases.history(key), json ? null : leases.inspect(key).catch(() => null)]),
  )
  if (json) await print(`${JSON.stringify(job, null, 2)}\n`)
  else if (job) {
    const wall = systemEnvironment().clock.wall()
    const more = [
      ['lease', holding ? describeHolding(holding) : undefined],
      ['store', target.location],
      ['namespace', target.namespace ?? DEFAULTS.namespace],
      ...remedies(job, target, wall),
    ] as const
    await print(formatHistory(job, more, wall, terminalSize()?.columns ?? null))
  }
  return job !== null
}

/** Neither a trigger nor a run by hand helps a schedule that no process attends to. */
function remedies(job: JobStatus, target: Target, wall: number): [string, string | undefined][] {
  const { key, problem, runs, pause } = job
  const outcome = runs[0]?.outcome
  if (pause) {
    const hasFailed = outcome === 'failed' || outcome === 'lost' || outcome === 'unknown'
    return [
      // A pause stops a run with a slot too.
      ['to rerun', hasFailed && isScheduled(job) ? suggestRerun(job, target, wall) : undefined],
      ['to resume', suggestCommand(target, 'resume', key)],
    ]
  }
  if ((problem !== 'failed' && problem !== 'overdue') || outcome === 'running') return []
  const retire: [string, string] = ['if retired', suggestCommand(target, 'history', key, '--clear')]
  if (isAbandoned(job, wall))
    return [['to continue', 'make sure that a scheduler is running and can take the key'], retire]
  return [['to rerun', suggestRerun(job, target, wall)], retire]
}

/** A run by hand counts only if it has a slot. Returns `undefined` if the rerun has been triggered already. */
function suggestRerun(job: JobStatus, target: Target, wall: number): string | undefined {
  const { key, runs, triggers = [] } = job
  if (!isScheduled(job)) return suggestCommand(target, 'run', key, '--slot', `rerun-${isoTime(wall)}`, '-c', 'COMMAND')
  const time = runs.find(({ slot, outcome }) => slot instanceof Date && outcome !== 'succeeded')?.slot
  if (triggers.some(({ plannedAt }) => !time || +plannedAt === +time)) return undefined
  return suggestCommand(target, 'trigger', key, ...(time ? ['--planned-at', isoTime(+time)] : []))
}

async function clear(key: string, target: Target, json: boolean, futureSlots: boolean): Promise<boolean> {
  const { cleared, pause } = await withLeases(target, async (leases) => ({
    cleared: await leases.clearHistory(key, { futureSlots }),
    pause: (await leases.history(key).catch(() => null))?.pause,
  }))
  if (json) await print(`${JSON.stringify({ key, cleared, pause })}\n`)
  else if (cleared)
    say(`cleared the history of ${JSON.stringify(key)}; ${futureSlots ? 'past ' : ''}slots that have run stay used`)
  if (pause && !json)
    say(`${JSON.stringify(key)} stays ${describePause(pause)}; to resume: ${suggestCommand(target, 'resume', key)}`)
  return cleared
}
