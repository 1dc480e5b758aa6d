/** The rules for `holdfast_job_last_run_failed` in a history of `playJob`. They use none of holdfast's code. */

import { MINUTE, SECOND } from './fleet.js'
import { isLastAttempt } from './job-retries.js'
import { overlaps, SKEW_MS, TTL_MS, time } from './job-world.js'

/** The time that a replica gets to store the start or the end of a run. */
const WRITE_MS = 5 * SECOND

/** A wrong clock or a loss of data leaves the history without the facts that these rules compare with. */
const scrapesOf = ({ scrapes, wrongClocks, losses }) =>
  scrapes.filter(({ at }) => !overlaps(wrongClocks, 0, at) && !losses.some((loss) => loss <= at))

/** Returns when every replica must agree that no attempt follows this one. */
function finalAt({ runs, triggered, stops, options }, run): number {
  if (runs.some(({ plannedAt, from }) => plannedAt === run.plannedAt && from > run.from))
    return Number.POSITIVE_INFINITY
  const overAt = run.to + TTL_MS + WRITE_MS
  if (triggered.includes(run) || isLastAttempt({ runs, options }, run)) return overAt
  const closesAt = Math.min(overAt + options.catchUpMs, run.plannedAt + run.life.calendar.periodMs)
  const stoppedAt = stops.flatMap(({ plannedAt, at }) => (plannedAt === run.plannedAt ? at : []))
  return Math.max(overAt, Math.min(closesAt + 2 * SKEW_MS + WRITE_MS, ...stoppedAt))
}

const isStoppedExtra = ({ triggered, isRerun }, run): boolean =>
  run.wasStopped && triggered.includes(run) && !isRerun(run.plannedAt)

/** From a final failure until a success, a replica that has looked reports 1, and a new replica never reports 0. */
export function* hiddenFailures(world, tally) {
  const { runs, triggered, outages, pauses, hasVisited } = world
  const all = [...runs, ...triggered]
  const scrapes = scrapesOf(world)
  for (const run of all) {
    if (!run.outcome || run.outcome === 'succeeded' || isStoppedExtra(world, run)) continue
    if (overlaps(outages, run.from - WRITE_MS, run.to + WRITE_MS)) continue
    const from = Math.max(finalAt(world, run), world.excusedUntil(run))
    const until = Math.min(...all.flatMap(({ outcome, to }) => (outcome === 'succeeded' && to > run.from ? to : [])))
    for (const { life, at, value } of scrapes) {
      const mayBePaused = pauses.some((pause) => pause.from <= at && !hasVisited(life, pause.to + SKEW_MS, at))
      if (at <= from || at >= until || mayBePaused) continue
      const subject = `${time(run.plannedAt)} had failed, but ${life.name} reported ${value} at ${time(at)}`
      if (hasVisited(life, from, at)) {
        tally.finalFailures++
        if (value !== 1) yield `gauge low: ${subject}`
      } else if (life.from > from && value === 0) yield `gauge dips: ${subject}`
    }
  }
}

/** It does not rise for a time that succeeds within its retries, or for a stopped trigger that had no planned time. */
export function* falseFailures(world, tally) {
  const { runs, triggered, lives, outages, hasVisited } = world
  const all = [...runs, ...triggered]
  const isRecorded = ({ life, from, to }) =>
    life.to > to + WRITE_MS && !overlaps(outages, from - WRITE_MS, to + WRITE_MS)
  const successes = all.filter((run) => run.outcome === 'succeeded' && isRecorded(run))
  const isRetried = (run) =>
    runs.includes(run) &&
    successes.some(({ plannedAt, attempt }) => plannedAt === run.plannedAt && attempt > run.attempt)
  const isExcused = (run) => isRetried(run) || (isStoppedExtra(world, run) && isRecorded(run))
  // A replica that ends outside a run may have recorded a start whose work never began.
  const cuts = lives.filter((life) => !all.some((run) => run.life === life && run.from <= life.to && run.to >= life.to))
  for (const { life, at, value } of scrapesOf(world)) {
    const known = successes.filter((run) => (run.life === life ? run.to + WRITE_MS < at : hasVisited(life, run.to, at)))
    const since = Math.max(world.from, ...known.map(({ from }) => from))
    const failures = all.filter((run) => run.from > since && run.to <= at && !successes.includes(run))
    if (overlaps(outages, since - MINUTE, at) || cuts.some(({ to }) => to > since && to <= at)) continue
    if (!failures.every(isExcused)) continue
    if (failures.length > 0) tally.excusedFailures++
    if (value === 1) yield `gauge high: ${life.name} reported 1 at ${time(at)}`
  }
}
