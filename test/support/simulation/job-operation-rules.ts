/** The rules for pauses, triggers and alerts in a history of `playJob`. They use none of holdfast's code. */

import { MINUTE, SECOND } from './fleet.js'
import { isLastAttempt } from './job-retries.js'
import { overlaps, SKEW_MS, TTL_MS, time } from './job-world.js'

/** The time within which a replica hears of what an operator has done. No period is longer than 20 minutes. */
const noticeMs = ({ options }) => Math.min(options.idlePollMs ?? 0, 20 * MINUTE) + 15 * SECOND

/** A pause returns if the store loses its resume, and no replica that has heard of the resume can store it again. */
export function withLostResumes(world) {
  const { pauses, losses, lives, outages, hasVisited } = world
  const isKept = ({ to }, loss: number) => {
    const heardAt = to + noticeMs(world)
    const hasWitness = lives.some((life) => life.from < to && hasVisited(life, loss, world.to))
    return (
      loss < to - 10 * SECOND ||
      loss > to + 25 * MINUTE ||
      (hasWitness && heardAt < loss && !overlaps(outages, to - 10 * SECOND, heardAt))
    )
  }
  return pauses.map((pause) =>
    !pause.isResumed || losses.every((loss) => isKept(pause, loss)) ? pause : { ...pause, to: Infinity },
  )
}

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
  for (const { plannedAt, from, hasReturned, mayBeWithdrawn } of triggers) {
    const own = triggered.filter((run) => run.plannedAt === plannedAt)
    tally.triggers++
    if (own.length > 1 && !losses.some((loss) => loss > from)) yield `triggered twice: at ${time(from)}`
    const [after, until] = [from - TTL_MS - 5 * SECOND, from + noticeMs(world)]
    const others = [...runs, ...triggered.filter((run) => !own.includes(run))]
    const isClear =
      !isDisturbed(after, until) && !overlaps([...holds, ...world.neighbours, ...others, ...wrongClocks], after, until)
    const isServed = until < world.to && lives.some((life) => life.from < from && life.to > until)
    if (hasReturned && !mayBeWithdrawn && isClear && isServed && !(own[0]?.from < until))
      yield `not triggered: at ${time(from)}`
  }
}

/** A trigger that was reported as withdrawn never runs, alerts or shows again, unless the store loses the mark. */
export function* withdrawalRules({ triggers, triggered, calls, checks, losses }, tally) {
  for (const { plannedAt, from, withdrawnAt } of triggers) {
    if (!withdrawnAt || losses.some((loss) => loss > from)) continue
    tally.withdrawals++
    const isOwn = (each) => +(each.plannedAt ?? each.slot) === plannedAt
    if (triggered.some(isOwn)) yield `withdrawn but run: the trigger of ${time(from)}`
    if (calls.some((call) => isOwn(call) && call.at > withdrawnAt))
      yield `withdrawn but reported: the trigger of ${time(from)}`
    const listed = checks.flatMap(({ at, job }) =>
      at > withdrawnAt ? [job?.runs ?? [], job?.triggers ?? []].flat().filter(isOwn) : [],
    )
    // A replica that has not polled yet announces a start before it reads the mark, and one check can fall in between.
    if (listed.length > 1 || listed.some(({ mayStillRun }) => mayStillRun !== 'starting'))
      yield `withdrawn but listed: the trigger of ${time(from)}`
  }
}

/** Every planned time or trigger that did not succeed is reported if a replica lives, and without faults only once. */
export function* alertRules(world, tally) {
  const { planned, triggered, calls: alerts, lives, pauses, outages, losses, wrongClocks, hasVisited } = world
  if (wrongClocks.length > 0) return
  const ofTriggers = triggered.map((run) => ({ at: run.plannedAt, closes: 0, runs: [run], begins: run.from }))
  for (const { at, calendar, closes, runs: own, begins = at, mayBeSkipped } of [...planned, ...ofTriggers]) {
    const exact = alerts.filter(({ plannedAt }) => plannedAt === at)
    const hasSucceeded = own.some(({ outcome }) => outcome === 'succeeded')
    const lastEnd = Math.max(0, ...own.map(({ to }) => to))
    const isLast = !calendar || own.some((run) => isLastAttempt(world, run))
    const finalAt =
      (isLast ? lastEnd : Math.max(lastEnd, own.length > 0 ? at + calendar.periodMs : closes)) + TTL_MS + SKEW_MS
    const isCalm = !world.isDisturbed(begins - MINUTE, world.to) && outages.length === 0 && world.intended.length === 1
    if (
      isCalm &&
      lives.every((life) => !life.isCanary) &&
      exact.filter((each) => hasSucceeded || world.alerts.includes(each)).length > Number(!hasSucceeded)
    )
      yield `needless alert: ${time(at)} has ${exact.map(({ outcome }) => outcome)}`
    const isExcused = mayBeSkipped || (own.length === 0 && overlaps(pauses, at - SKEW_MS, closes + SKEW_MS))
    // What the store loses before any survivor has read it is gone.
    const isUnread = (loss: number) =>
      loss < finalAt + MINUTE || (own.length > 0 && !overlaps(lives, lastEnd + 1, loss))
    const isErased = losses.some((loss) => loss > begins - MINUTE && isUnread(loss))
    const hasWitness = lives.some(
      (life) =>
        life.hasAlerts &&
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

/** A job stays resumed if a replica that has seen the resume outlives each loss of data. */
export function* resumeRules({ pauses, lives, losses, checks, hasVisited, isDisturbed, options }, tally) {
  for (const { to } of pauses.filter(({ isResumed }) => isResumed)) {
    if (isDisturbed(to - 10 * SECOND, to + noticeMs({ options }))) continue
    for (const { at, job } of checks) {
      const lostAt = Math.max(to, ...losses.filter((loss) => loss < at))
      if (
        overlaps(pauses, to + 1, at) ||
        !lives.some((life) => life.from < to - MINUTE && hasVisited(life, lostAt, at))
      )
        continue
      tally.resumes++
      if (job?.state === 'paused') yield `paused again: at ${time(at)}, after the resume of ${time(to)}`
    }
  }
}

/** An accepted trigger starts before it expires, or is reported. */
export function* expiryRules(world, tally) {
  const { triggers, triggered, calls, lives, losses, outages, wrongClocks, hasVisited } = world
  if (wrongClocks.length > 0) return
  for (const { plannedAt, from, expiresAt, mayBeWithdrawn } of triggers.filter(({ hasReturned }) => hasReturned)) {
    const run = triggered.find((each) => each.plannedAt === plannedAt)
    if (run?.from > expiresAt + SKEW_MS + 5 * SECOND && !overlaps(outages, expiresAt - SKEW_MS, run.from))
      yield `late trigger: that of ${time(from)} started at ${time(run.from)}`
    const hasHeard = (life) => life.from < from && !world.isDisturbed(from, from + noticeMs(world))
    const isWitness = (life) =>
      life.hasAlerts &&
      hasVisited(life, expiresAt + SKEW_MS, world.to) &&
      (hasHeard(life) || losses.every((loss) => loss < from))
    if (mayBeWithdrawn || !lives.some(isWitness)) continue
    tally.accepted++
    if (!run && !calls.some((call) => call.plannedAt === plannedAt))
      yield `vanished: the trigger of ${time(from)} neither ran nor was reported`
  }
}

/** An alert outlasts a brief failure of its receiver. Neither that nor an outage of the store causes a flood. */
export function* deliveryRules(world, tally) {
  const { calls, alerts, runs, outages, pauses, wrongClocks, faults } = world
  for (const call of calls) {
    const { plannedAt, at, life, outcome, unconfirmed } = call
    const same = calls.filter((each) => each.plannedAt === plannedAt && each.unconfirmed === unconfirmed)
    if (same.find((each) => each.life === life) !== call) continue
    tally.deliveries++
    const until = at + 3 * MINUTE
    const isWithdrawn =
      unconfirmed ||
      overlaps([...pauses, ...wrongClocks], plannedAt, until) ||
      runs.some((run) => run.plannedAt === plannedAt && run.to > at)
    const mustArrive = !faults.includes('receiver gone') && !isWithdrawn && Math.min(life.to, world.to) > until
    if (mustArrive && !alerts.some((each) => each.plannedAt === plannedAt) && !overlaps(outages, at, until))
      yield `undelivered: the alert for ${time(plannedAt)}`
    const isShared = !world.isDisturbed(at - MINUTE, world.to)
    if (same.filter((each) => (isShared ? each.at >= at : each.life === life)).length > 7)
      yield `flood: ${same.length} calls for ${time(plannedAt)}`
    if (outcome !== 'missed' || call.triggered) continue
    const previous = calls.findLast(
      (each) => each.life === life && each.unconfirmed && each.outcome === 'missed' && each.plannedAt < plannedAt,
    )
    const previousAt = calls.find((each) => each.life === life && each.plannedAt === previous?.plannedAt)?.at
    // A wrong clock can divide the times around a loss of data among several entries, each of which has an alert.
    const isDivided = wrongClocks.length > 0 && call.summary?.startsWith('may have run')
    if (unconfirmed && !isDivided && Math.abs(at - previousAt) < 14 * MINUTE)
      yield `flood: unconfirmed alerts at ${time(previousAt)} and ${time(at)}`
    const isBlind = outages.some(({ from, to, isPartial }) => !isPartial && from < plannedAt - SKEW_MS && to > at)
    if (isBlind && !unconfirmed && wrongClocks.length === 0)
      yield `unmarked: the store was down, but the miss of ${time(plannedAt)} was reported as certain`
  }
}
