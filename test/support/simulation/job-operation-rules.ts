/** The rules for pauses, triggers and alerts in a history of `playJob`. They use none of holdfast's code. */
import { MINUTE, SECOND } from './fleet.js'
import { overlaps, SKEW_MS, TTL_MS, time } from './job-world.js'

/** Nothing starts in a pause, the check accepts it, and its times are not missed. */
export function* pauseRules({ pauses, runs, checks, losses, outages, wrongClocks }, tally) {
  if (wrongClocks.length > 0) return
  for (const { from, to, hasReturned, endsFrom } of pauses) {
    if (!hasReturned || losses.some((loss) => loss > from && loss < to)) continue
    const [after, until] = [hasReturned + SKEW_MS, endsFrom - SKEW_MS]
    tally.pauses++
    const run = runs.find(
      (each) => each.plannedAt > after && each.from < until && !overlaps(outages, each.from - MINUTE, each.from),
    )
    if (run) yield `in a pause: ${time(run.plannedAt)} started`
    for (const { at, job, fails } of checks) {
      if (at > hasReturned && at < endsFrom && (fails || job.state !== 'paused')) yield `not paused: at ${time(at)}`
      const miss = job?.runs.find(({ slot, outcome }) => outcome === 'missed' && slot > after && slot < until)
      if (miss && losses.length + outages.length === 0) yield `missed in a pause: ${time(+miss.slot)}, at ${time(at)}`
    }
  }
}

/** A trigger runs at most once, and within 15 s if nothing is in the way. */
export function* triggerRules(world, tally) {
  const { triggers, triggered, runs, lives, holds, losses, wrongClocks, isDisturbed } = world
  for (const { plannedAt, from, hasReturned } of triggers) {
    const own = triggered.filter((run) => run.plannedAt === plannedAt)
    tally.triggers++
    if (own.length > 1 && !losses.some((loss) => loss > from)) yield `triggered twice: at ${time(from)}`
    const [after, until] = [from - TTL_MS - 5 * SECOND, from + 15 * SECOND]
    const others = [...runs, ...triggered.filter((run) => !own.includes(run))]
    const isClear = !isDisturbed(after, until) && !overlaps([...holds, ...others, ...wrongClocks], after, until)
    const isServed = until < world.to && lives.some((life) => life.from < from && life.to > until)
    if (hasReturned && isClear && isServed && !(own[0]?.from < until)) yield `not triggered: at ${time(from)}`
  }
}

/** Every planned time or trigger that did not succeed is reported if a replica lives, and without faults only once. */
export function* alertRules(world, tally) {
  const { planned, triggered, alerts, lives, pauses, outages, losses, wrongClocks, options, hasVisited } = world
  if (wrongClocks.length > 0) return
  const ofTriggers = triggered.map((run) => ({ at: run.plannedAt, closes: 0, runs: [run], begins: run.from }))
  for (const { at, calendar, closes, runs: own, begins = at } of [...planned, ...ofTriggers]) {
    const exact = alerts.filter(({ plannedAt }) => plannedAt === at)
    const hasSucceeded = own.some(({ outcome }) => outcome === 'succeeded')
    const lastEnd = Math.max(0, ...own.map(({ to }) => to))
    const isLast = !calendar || own.some(({ attempt }) => attempt > options.retries)
    const finalAt =
      (isLast ? lastEnd : Math.max(lastEnd, own.length > 0 ? at + calendar.periodMs : closes)) + TTL_MS + SKEW_MS
    const isCalm = !world.isDisturbed(begins - MINUTE, world.to) && outages.length === 0 && world.intended.length === 1
    if (isCalm && lives.every((life) => !life.isCanary) && exact.length > Number(!hasSucceeded))
      yield `needless alert: ${time(at)} has ${exact.map(({ outcome }) => outcome)}`
    const isExcused = own.length === 0 && overlaps(pauses, at - SKEW_MS, closes + SKEW_MS)
    // What the store loses before any survivor has read it is gone.
    const isUnread = (loss: number) =>
      loss < finalAt + MINUTE || (own.length > 0 && !overlaps(lives, lastEnd + 1, loss))
    const isErased = losses.some((loss) => loss > begins - MINUTE && isUnread(loss))
    const hasWitness = lives.some(
      (life) =>
        (!calendar || life.calendar === calendar) &&
        (own.length > 0 || life.from < at - MINUTE) &&
        hasVisited(life, finalAt, world.to),
    )
    if (hasSucceeded || isExcused || isErased || !hasWitness) continue
    tally.alerts++
    if (
      exact.length === 0 &&
      !alerts.some(({ outcome, plannedAt }) => own.length === 0 && outcome === 'missed' && plannedAt > at)
    )
      yield `no alert: ${time(at)} ended with ${own.at(-1)?.outcome ?? 'a miss'}`
  }
}
