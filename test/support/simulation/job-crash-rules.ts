/** The rules for the warning `HOLDFAST_JOB_DIED` in a history of `playJob`. They use none of holdfast's code. */

import { HOUR, MINUTE, SECOND } from './fleet.js'
import { isLastAttempt } from './job-retries.js'
import { overlaps, SKEW_MS, TTL_MS, time } from './job-world.js'

const WARNING_MS = 2 * MINUTE

/** A replica without `onAlert` warns of a crash within two minutes, unless the run is retried or excused. */
export function* missingWarnings(world, tally) {
  const { runs, triggered, lives, outages, losses, wrongClocks, crashWarnings, options } = world
  if (wrongClocks.length > 0) return
  const all = [...runs, ...triggered]
  for (const run of all.filter(({ outcome }) => outcome === 'died')) {
    if (all.some((other) => other.plannedAt === run.plannedAt && other.from > run.from)) continue
    const isTriggered = triggered.includes(run)
    const { calendar } = run.life
    const isLast = isTriggered || isLastAttempt(world, run)
    // A retry remains possible until the next planned time.
    const finalAt = Math.max(run.to + TTL_MS, isLast ? 0 : run.plannedAt + calendar.periodMs + SKEW_MS + 5 * SECOND)
    const looksAt = (life) =>
      // A sleeping replica reads the history only for its own times.
      options.idlePollMs && life.from < run.from ? run.plannedAt + SKEW_MS + world.jitterOf(calendar) : life.from
    const isOutdated = (life) =>
      all.some(
        ({ from, outcome }) =>
          from > run.from && from < life.from + (outcome === 'succeeded' ? 0 : -HOUR) + 2 * SKEW_MS,
      )
    for (const life of lives.filter(({ hasAlerts }) => !hasAlerts)) {
      if (world.excusedUntil(run) > Math.max(finalAt, life.from)) continue
      let until = Math.max(finalAt, looksAt(life)) + WARNING_MS
      for (const outage of outages) if (outage.from <= until) until = Math.max(until, outage.to + TTL_MS + WARNING_MS)
      const isAsleep = options.idlePollMs && (isTriggered || life.calendar !== calendar || options.retries > 0)
      const isErased = losses.some((loss) => loss > run.from - MINUTE && loss < until)
      if (Math.min(life.to, world.to) < until || isAsleep || isErased || isOutdated(life)) continue
      // A new replica cannot know a run that is gone from the history, or that never reached it.
      if (all.filter(({ from }) => from > run.from && from < life.from).length > 5) continue
      if (overlaps(outages, run.from - 2 * SECOND, run.from) && isTriggered) continue
      tally.crashes++
      if (!crashWarnings.some((each) => each.life === life && each.plannedAt === run.plannedAt && each.at <= until))
        yield `no warning: the run of ${time(run.plannedAt)} died at ${time(run.to)}, and ${life.name} was silent`
    }
  }
}

/** A run gets no warning if its end was recorded in time, if it is retried, or if it is old news to a new replica. */
export function* falseWarnings({ runs, triggered, lives, outages, losses, wrongClocks, crashWarnings, faults }) {
  if (wrongClocks.length > 0) return
  const all = [...runs, ...triggered]
  for (const warning of crashWarnings) {
    const { life, plannedAt, at } = warning
    const subject = `${life.name} warned of ${time(plannedAt)} at ${time(at)}`
    if (life.hasAlerts) yield `needless warning: ${subject}, although it has onAlert`
    if (losses.some((loss) => loss > plannedAt - MINUTE && loss < at)) continue
    if (crashWarnings.find((each) => each.life === life && each.plannedAt === plannedAt) !== warning)
      yield `needless warning: ${subject} again`
    const run = all.findLast((each) => each.plannedAt === plannedAt)
    // A start can be recorded although its work never begins.
    const mayHaveCutStart =
      overlaps(outages, run?.to ?? 0, at) || lives.some(({ to }) => to > (run?.to ?? 0) && to < at)
    if (!run) {
      if (!mayHaveCutStart) yield `false warning: ${subject}, which never started`
      continue
    }
    if (run.from > at && losses.length === 0 && !faults.includes('new schedule') && !faults.includes('canary'))
      yield `false warning: ${subject}, which was then retried`
    let healedAt = run.to
    for (const outage of outages) if (outage.from < healedAt + 20 * SECOND) healedAt = Math.max(healedAt, outage.to)
    const isRecorded = run.outcome !== 'died' && run.life.to > healedAt + 20 * SECOND
    const isCut = run.outcome !== 'succeeded' && runs.includes(run) && mayHaveCutStart
    if (run.from < at && isRecorded && !isCut) yield `false warning: ${subject}, which ended as ${run.outcome}`
    const isSuccess = (other) =>
      other.outcome === 'succeeded' &&
      other.from > run.from &&
      other.to < Math.min(life.from - 2 * SKEW_MS, other.life.to - 5 * SECOND) &&
      !overlaps(outages, other.from - 2 * SECOND, other.to + 5 * SECOND)
    if (losses.length === 0 && all.some(isSuccess)) yield `needless warning: ${subject}, which a success had followed`
  }
}
