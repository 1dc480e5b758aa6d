/** The rules for stops, last failures and replicas in a history of `playJob`. They use none of holdfast's code. */
import { MINUTE, SECOND } from './fleet.js'
import { overlaps, time } from './job-world.js'

/** No attempt starts after the stop of its planned time, and work that watches for a stop ends soon. */
export function* stopRules({ stops, runs, losses, outages, to }) {
  for (const { plannedAt, at, run } of stops) {
    if (losses.length > 0) continue
    if (runs.some((each) => each.plannedAt === plannedAt && each.from > at + SECOND))
      yield `retried after a stop: ${time(plannedAt)}`
    const until = at + 15 * SECOND
    if (run.watches !== 'nothing' && Math.min(run.to, to) > until && !overlaps(outages, run.from, until))
      yield `not stopped: ${time(plannedAt)}, which watches ${run.watches}`
  }
}

export function* detailRules({ checks, lives, runs, outages, losses, wrongClocks, options }) {
  if (wrongClocks.length + losses.length > 0) return
  for (const { at, job } of checks.filter((check) => check.job)) {
    const failed = runs.findLast(({ outcome, to, life }) => outcome === 'failed' && to + MINUTE < Math.min(at, life.to))
    if (failed && outages.length === 0 && (!job.lastFailure || job.lastFailure.startedAt < failed.from - MINUTE))
      yield `failure forgotten: at ${time(at)}`
    if (job.lastFailure?.message && !options.recordErrors) yield `message stored: at ${time(at)}`
    if (options.idlePollMs || !job.replicas) continue
    const shown = job.replicas.list.flatMap(({ label, state }) => (state === 'alive' ? label : []))
    for (const { name, from, to } of lives) {
      const hasReported = from < at - MINUTE && to > at && !overlaps(outages, at - 2 * MINUTE, at)
      if (shown.includes(name) ? to < at - 3 * MINUTE : hasReported) yield `wrong replica: ${name}, at ${time(at)}`
    }
  }
}
