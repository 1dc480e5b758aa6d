/** The rules for what follows an outage or a crash in a history of `playJob`. They use none of holdfast's code. */

import { MINUTE, SECOND } from './fleet.js'
import { hasRetryLeft } from './job-retries.js'
import { overlaps, SKEW_MS, TTL_MS, time } from './job-world.js'

/** A dead holder's lease, the wait for a late end, the pause before a retry, and a few polls. */
const RETRY_MS = TTL_MS + 35 * SECOND
/** A poll for the resume, and the write. */
const RESUME_REPORT_MS = 20 * SECOND

/** A success is neither repeated nor reported as a failure, if its replica regains the store with the others. */
export function* successRules({ runs, calls, outages, losses, wrongClocks }, tally) {
  if (wrongClocks.length > 0) return
  for (const run of runs.filter(({ outcome }) => outcome === 'succeeded')) {
    const { plannedAt, life, to } = run
    let healedAt = to
    for (const outage of outages) if (outage.from < healedAt + 20 * SECOND) healedAt = Math.max(healedAt, outage.to)
    if (life.to < healedAt + 20 * SECOND || losses.some((loss) => loss > plannedAt - SKEW_MS)) continue
    if (healedAt > to) tally.recoveries++
    const again = runs.find((other) => other.plannedAt === plannedAt && other.from > run.from)
    if (again) yield `repeated: ${time(plannedAt)} succeeded at ${time(to)}, and started again at ${time(again.from)}`
    const alert = calls.find(
      (call) => call.plannedAt === plannedAt && call.at > to && !call.unconfirmed && call.attempt === run.attempt,
    )
    if (alert) yield `false alert: ${time(plannedAt)} succeeded, and was reported as ${alert.outcome}`
  }
}

/** An attempt is retried if any replica has the store and the key for long enough, anywhere in the retry's window. */
export function* retryRules(world) {
  const { planned, runs, triggered, lives, outages, holds, pauses, losses, wrongClocks, options } = world
  if (wrongClocks.length > 0) return
  for (const { at, calendar, runs: own } of planned) {
    const run = own.at(-1)
    if (!run?.outcome || !hasRetryLeft(world, run) || own.some(({ outcome }) => outcome === 'succeeded')) continue
    if (world.stops.some(({ plannedAt }) => plannedAt === at)) continue
    const obstacles = [...outages, ...holds, ...world.neighbours, ...runs, ...triggered]
    // Other replicas go by the recorded end, or else by the last sign of life.
    const isRecorded = run.life.to > run.to + 5 * SECOND
    const knownAt = overlaps(outages, run.from - SECOND, run.to + 5 * SECOND)
      ? run.from
      : Math.max(run.from, run.to - (isRecorded ? 0 : options.catchUpMs / 4))
    // A run also reports that it is alive soon after a pause has ended.
    const isUndisturbed = !overlaps(outages, run.from - SECOND, run.to + 5 * SECOND)
    const unpausedAt = isUndisturbed ? Math.max(knownAt, run.to - RESUME_REPORT_MS) : knownAt
    const hasChance = (life, from: number) => {
      const looksAt = options.jitterMs && life !== run.life ? at + SKEW_MS + world.jitterOf(calendar) : 0
      const to = Math.max(from, looksAt) + RETRY_MS + world.retryDelayMs
      const closes = (life === run.life ? run.to : knownAt - 2 * SKEW_MS) + options.catchUpMs
      return (
        from > Math.max(run.to, life.from) &&
        to < Math.min(closes, at + calendar.periodMs - SKEW_MS, life.to, world.to) &&
        !overlaps(obstacles, from, to) &&
        !overlaps(pauses, unpausedAt - 2 * SKEW_MS, to) &&
        !losses.some((loss) => loss > at - MINUTE && loss < to) &&
        // A replica that dies while it starts an attempt uses the attempt up.
        !(world.faults.includes('kill at a request') && lives.some((each) => each.to > run.to && each.to < to))
      )
    }
    const moments = [...obstacles.map(({ to }) => to), ...lives.map(({ from }) => from)]
    if (lives.some((life) => life.calendar === calendar && moments.some((moment) => hasChance(life, moment + 1))))
      yield `retry not kept: attempt ${run.attempt} at ${time(at)} ended at ${time(run.to)}`
  }
}
