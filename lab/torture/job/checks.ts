/** Checks that each planned time of the schedule workload started if it could, and was reported if it did not. */
import { maxOf } from '../../../src/util/extremes.js'
import { formatDuration } from '../../../src/util/format-duration.js'
import type { Finding, FindWaiver, History, Hold, JobRecord, Span } from '../history.js'

/** A start after more than this share of the period counts as late. */
const PUNCTUAL_SHARE = 0.1

export function plannedTimes(holds: readonly Hold[], job: JobRecord) {
  const { judged, periodMs, offsetMs, reports } = job
  if (!judged) return []
  const runs = holds.filter(({ workload }) => workload === 'schedule')
  const length = Math.max(Math.floor((judged.until - judged.from) / periodMs) + 1, 0)
  return Array.from({ length }, (_, index) => {
    const slot = judged.from + index * periodMs
    const window = { from: slot + offsetMs, until: slot + offsetMs + periodMs }
    const outages = job.outages.filter((outage) => overlap(outage, window))
    const obstacles = [...outages, ...runs.filter((run) => run.slot !== slot && overlap(run, window))]
    const healthyMs = maxOf(
      job.running.map((span) => longestGapMs(common(span, window), obstacles)),
      0,
    )
    const run = runs.find((each) => each.slot === slot)
    return { slot, window, healthyMs, isDisturbed: outages.length > 0, run, report: reports.get(slot) }
  })
}

const common = (a: Span, b: Span): Span => ({ from: Math.max(a.from, b.from), until: Math.min(a.until, b.until) })

const overlap = (a: Span, b: Span): boolean => a.from < b.until && b.from < a.until

function longestGapMs(span: Span, obstacles: readonly Span[]): number {
  let [longestMs, freeFrom] = [0, span.from]
  for (const { from, until } of obstacles.toSorted((a, b) => a.from - b.from)) {
    longestMs = Math.max(longestMs, Math.min(from, span.until) - freeFrom)
    freeFrom = Math.max(freeFrom, until)
  }
  return Math.max(longestMs, span.until - freeFrom)
}

export function* jobFindings({ holds, job }: History, findWaiver: FindWaiver): Generator<Finding> {
  if (!job) return
  for (const { slot, window, healthyMs, isDisturbed, run, report } of plannedTimes(holds, job)) {
    if (run) continue
    const subject = `the planned time ${new Date(slot).toISOString()} did not start`
    // A fault between recording the slot and starting the work uses the slot up.
    const isUsedUp = isDisturbed && report !== undefined && report !== 'missed'
    if (healthyMs >= job.healthyMs && !isUsedUp) {
      const message = `${subject}, although its window was healthy for ${formatDuration(Math.round(healthyMs))}`
      yield { check: 'starts', at: window.from, message, waivedBy: undefined }
    }
    if (report !== undefined && report !== 'succeeded') continue
    // Replicas that start after the store has lost the history cannot know what was planned since the last run.
    const stop = job.running.findLast(({ until }) => until < window.until)?.until
    const start = job.running.find(({ until }) => until >= window.until)?.from ?? Infinity
    const from = start > window.from ? Math.min(stop ?? Infinity, window.from) : window.from
    const waivedBy = findWaiver('once', from, Math.max(start, window.until) + job.periodMs)
    const message = `${subject}, and ${report ? 'was reported as a success' : 'no event or history reported that'}`
    yield { check: 'reports', at: window.from, message, waivedBy }
  }
}

export function jobResult(holds: readonly Hold[], job: JobRecord) {
  const times = plannedTimes(holds, job)
  const count = (matches: (time: (typeof times)[number]) => unknown) => times.filter(matches).length
  return {
    periodMs: job.periodMs,
    planned: times.length,
    required: count(({ healthyMs }) => healthyMs >= job.healthyMs),
    started: count(({ run }) => run),
    late: count(({ run, window }) => run && run.from - window.from > PUNCTUAL_SHARE * job.periodMs),
    reported: count(({ run, report }) => !run && report),
  }
}
