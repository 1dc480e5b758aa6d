/** The rules for stops, last failures and replicas in a history of `playJob`. They use none of holdfast's code. */
import { MINUTE, SECOND } from './fleet.js'
import { overlaps, time } from './job-world.js'

/** No attempt starts after the stop of its planned time. */
export function* stopRules({ stops, runs, losses }) {
  for (const { plannedAt, at } of stops)
    if (losses.length === 0 && runs.some((run) => run.plannedAt === plannedAt && run.from > at + SECOND))
      yield `retried after a stop: ${time(plannedAt)}`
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
