/** Compares what a monitor saw in `playJob` with what really happened. The rules use none of holdfast's code. */

import { inspect } from 'node:util'
import { HOUR, MINUTE, SECOND } from './fleet.js'
import { falseWarnings, missingWarnings } from './job-crash-rules.js'
import { detailRules, stopRules } from './job-detail-rules.js'
import { falseFailures, hiddenFailures } from './job-gauge-rules.js'
import {
  alertRules,
  deliveryRules,
  expiryRules,
  pauseRules,
  resumeRules,
  triggerRules,
  withdrawalRules,
  withLostResumes,
} from './job-operation-rules.js'
import { retryRules, successRules } from './job-recovery-rules.js'
import { hasRetryLeft } from './job-retries.js'
import { overlaps, playJob, SKEW_MS, TTL_MS, time } from './job-world.js'

/** The stated delays: a dead run's lease, a replica's next look at the store, and a withdrawn schedule's silence. */
const DEATH_MS = TTL_MS + 5 * SECOND
const VISIT_MS = 3 * MINUTE
const SILENCE_MS = 25 * MINUTE
/** What a replica needs to start a run: a dead holder's lease, and a few polls. */
const START_MS = TTL_MS + 15 * SECOND
/** A rerun that ends this close to the end of a window may have skipped its time. */
const EXCUSE_MS = 30 * SECOND
/** How long `stopJob()` may take to return, once it has found the key held. */
const STOP_MS = 2 * SECOND

const between = (times: number[], from: number, to: number) => times.some((each) => each >= from && each <= to)

function timesOf({ periodMs, offsetMs }, from: number, to: number): number[] {
  const first = (Math.floor((from - offsetMs) / periodMs) + 1) * periodMs + offsetMs
  return Array.from({ length: Math.max(Math.floor((to - first) / periodMs) + 1, 0) }, (_, n) => first + n * periodMs)
}

/** Adds the planned times, and the questions that several rules ask. */
function study(truth) {
  const { options, intended, lives, runs, outages, losses } = truth
  /** With `marginMs`, every replica's clock agrees. With its negative, some replica's may. */
  const isInRun = (at: number, marginMs: number, rerunUntil: number) =>
    options.skipWhileRunning &&
    [...runs, ...truth.triggered].some(
      ({ plannedAt, from, to, outcome }) =>
        plannedAt !== at &&
        from + marginMs < at &&
        (isRerun(plannedAt) ? rerunUntil : at) <
          to - marginMs + (marginMs < 0 && outcome !== 'succeeded' ? DEATH_MS : 0),
    )
  const isRerun = (plannedAt: number) => truth.triggers.some((each) => each.isRerun && each.plannedAt === plannedAt)
  const hasOneCalendar = lives.every(({ calendar }) => calendar === lives[0].calendar)
  const plan = (calendar) => (at: number) => {
    const closes = at + Math.min(options.catchUpMs, calendar.periodMs)
    const own = runs.filter(({ plannedAt }) => plannedAt === at)
    // A rerun skips only a time whose window it outlasts. Another expression may not know that it is a rerun.
    const mayBeSkipped = isInRun(at, -2 * SKEW_MS, hasOneCalendar ? closes - EXCUSE_MS : at) && own.length === 0
    return { at, calendar, mayBeSkipped, mustBeSkipped: isInRun(at, 2 * SKEW_MS, closes), closes, runs: own }
  }
  const isAnyKilled = (from: number, to: number) => lives.some((life) => life.to >= from && life.to <= to)
  const { idlePollMs = 0 } = options
  const wakeOf = (life, at: number) =>
    at === life.from ? at : Math.min(at + idlePollMs, timesOf(life.calendar, at + SKEW_MS, at + HOUR)[0] ?? at)
  return {
    ...truth,
    plan,
    isRerun,
    /**
     * The death of a trigger for no planned time is excused while its stop is on record. Returns 0 for other runs.
     * A stop also counts while the dead run's lease lasts, because the records do not show which came first.
     */
    excusedUntil(run): number {
      if (run.outcome !== 'died' || !truth.triggered.includes(run) || isRerun(run.plannedAt)) return 0
      const isOwn = ({ plannedAt }) => plannedAt === run.plannedAt
      const stop = truth.storedStops.find((each) => isOwn(each) && each.at <= run.to + TTL_MS + STOP_MS)
      if (!stop) return 0
      return truth.storedStops.find((each) => !isOwn(each) && each.at > stop.at)?.at ?? Number.POSITIVE_INFINITY
    },
    /** Within the skew of a change of schedule, a time may belong to either. */
    planned: intended.flatMap(({ from, calendar }, index) => {
      const next = intended[index + 1]
      const isSame = (other) => other?.calendar === calendar
      const [after, until] = [
        from + (isSame(intended[index - 1]) ? 0 : SKEW_MS),
        (next?.from ?? truth.to) - (isSame(next) ? 0 : SKEW_MS),
      ]
      return timesOf(calendar, after, until).map(plan(calendar))
    }),
    /** A schedule that returns before it has fallen silent counts as having stayed. */
    rivalSince: ({ calendar, from }) =>
      Math.min(
        from,
        ...lives.filter((life) => life.calendar === calendar && life.to > from - SILENCE_MS).map(({ to }) => to),
      ),
    isDisturbed: (from: number, to: number) =>
      overlaps(outages, from, to) || between(losses, from, to) || isAnyKilled(from, to),
    /** Returns whether the replica had the time to look at the store and to write, between the two times. */
    hasVisited: (life, from: number, to: number) =>
      [Math.max(from, life.from), ...outages.map((outage) => outage.to + 1)].some(
        (at) =>
          at >= Math.max(from, life.from) &&
          wakeOf(life, at) + VISIT_MS <= Math.min(to, life.to) &&
          !overlaps(outages, at, wakeOf(life, at) + VISIT_MS),
      ),
  }
}

/**
 * The stated limit of changing an expression: the time's own schedule has no replica from before the time on, and
 * another schedule, whose replicas had died too, returns before it has fallen silent, as in seed 901.
 */
function isLostToReturn({ lives, to }, at: number, calendar): boolean {
  const returns = (life) =>
    lives.some(
      (earlier) => earlier.calendar === life.calendar && earlier.to < at && life.from < earlier.to + SILENCE_MS,
    )
  return (
    !lives.some((life) => life.calendar === calendar && overlaps([life], at, to)) &&
    !overlaps(lives, at, at) &&
    lives.some((life) => life.calendar !== calendar && life.from > at && returns(life))
  )
}

/** A planned time that did not succeed fails the check within a stated time, and until a later run succeeds. */
function* alarms(world, tally) {
  const { planned, runs, lives, losses, checks, hasVisited, outages } = world
  for (const { at, calendar, closes, runs: own, mayBeSkipped } of planned) {
    if (mayBeSkipped || (own.length === 0 && !world.isStrict && isLostToReturn(world, at, calendar))) continue
    const others = lives.filter((life) => life.calendar !== calendar && life.from < closes + SILENCE_MS)
    const silentAt = Math.max(...others.map((life) => life.to + SILENCE_MS + SKEW_MS))
    // A time can start again after the store has lost its data.
    const firstRun = (until: number) => own.find(({ from }) => from < until && !between(losses, from, until)) ?? own[0]
    const deadline = (until: number) =>
      own.length > 0 ? firstRun(until).to + DEATH_MS : Math.max(closes + SKEW_MS + DEATH_MS, silentAt)
    const clearedAt = Math.min(
      ...runs
        .filter(
          (run) =>
            run.outcome === 'succeeded' && (run.plannedAt === at || (run.plannedAt > at && run.to > at - SKEW_MS)),
        )
        .map(({ to }) => to),
    )
    // The store must have heard of the schedule, and what it loses, only a replica that was there can tell it again.
    const witnesses = lives.filter((life) => life.calendar === calendar && life.from < at - SKEW_MS)
    const isKnown = (until: number) =>
      witnesses.some(
        (life) =>
          life.to > life.from + 5 * SECOND &&
          (!overlaps(outages, life.from, life.from + 5 * SECOND) || hasVisited(life, 0, until)),
      ) && losses.every((loss) => loss > until || witnesses.some((life) => hasVisited(life, loss, until)))
    for (const check of checks) {
      if (check.at <= deadline(check.at) || check.at >= clearedAt || !isKnown(check.at)) continue
      tally.alarms++
      if (!check.fails) yield `silent: ${time(at)} did not succeed, but the check passed at ${time(check.at)}`
    }
  }
}

/** A time that did not start is on record once a replica has looked, even if that one has another schedule. */
function* droppedTimes({ planned, intended, lives, losses, outages, wrongClocks, checks, hasVisited, faults }) {
  // These can use up a slot, erase the schedule, or make it unclear which schedule is wanted.
  if (losses.length + outages.length + wrongClocks.length > 0) return
  const changes = intended.filter(({ calendar }, index) => calendar !== intended[index - 1]?.calendar)
  if (new Set(changes.map(({ calendar }) => calendar)).size < changes.length) return
  if (faults.includes('canary') || faults.includes('kill at a request')) return
  for (const { at, calendar, closes, runs: own, mayBeSkipped } of planned) {
    const wasKnown = lives.some(
      (life) => life.calendar === calendar && life.from < at - MINUTE && life.to > life.from + MINUTE,
    )
    const check = checks.find((each) => lives.some((life) => hasVisited(life, closes + SKEW_MS, each.at)))
    if (own.length > 0 || mayBeSkipped || !wasKnown || !check || check.job.runs.length >= 10) continue
    if (!check.job.runs.some(({ slot, outcome }) => slot >= at && (outcome === 'missed' || +slot === at)))
      yield `dropped: ${time(at)} did not start, and had no record at ${time(check.at)}`
  }
}

/** A healthy job never fails the check. It is healthy from a recorded success until something goes wrong with a run. */
function* falseAlarms(world, tally) {
  const { intended, lives, runs, losses, wrongClocks, checks, plan, isDisturbed, outages, rivalSince } = world
  const calendars = [...new Set(lives.map(({ calendar }) => calendar))]
  const isRecorded = (run) =>
    !overlaps(outages, run.from - 2 * SECOND, run.to + 2 * SECOND) && run.life.to > run.to + 2 * SECOND
  for (const { at, fails, reason } of checks) {
    const success = runs.findLast((run) => run.outcome === 'succeeded' && run.to + 2 * SECOND < at && isRecorded(run))
    const since = success?.from ?? world.from
    const isWell = (run) =>
      run.to > at
        ? run.attempt === 1 && !overlaps(outages, run.from - 2 * SECOND, at)
        : run.outcome === 'succeeded' && isRecorded(run)
    const wasWanted = ({ at: plannedAt, calendar }) =>
      lives.some((life) => life.calendar === calendar && life.from < plannedAt + SKEW_MS) &&
      (intended.findLast(({ from }) => from < plannedAt - SKEW_MS)?.calendar === calendar ||
        lives.some((life) => life.calendar === calendar && life.to > plannedAt - SKEW_MS && life.from <= at))
    const isInTrouble = ({ at: plannedAt, closes, runs: own, mustBeSkipped }) =>
      !(mustBeSkipped && calendars.length === 1 && !isDisturbed(since, at)) &&
      !own.some(({ from }) => from < Math.min(at, closes - SKEW_MS)) &&
      (at > closes - SKEW_MS || isDisturbed(plannedAt - SKEW_MS, at))
    const times = calendars.flatMap((each) => timesOf(each, success?.plannedAt ?? since, at + SKEW_MS).map(plan(each)))
    const wasDeserted = lives.some(
      ({ to }) => to > since - VISIT_MS && to < at && !overlaps(lives, to + VISIT_MS, to + VISIT_MS),
    )
    const canaries = lives.filter(({ isCanary }) => isCanary)
    const hasConflict = canaries.some((first) =>
      canaries.some(
        (last) => last.calendar === first.calendar && Math.min(last.to, at) - rivalSince(first) > 55 * MINUTE,
      ),
    )
    const isHealthy =
      runs.every((run) => run.from <= since || run.from > at || isWell(run)) &&
      !times.some((each) => wasWanted(each) && isInTrouble(each)) &&
      !between(losses, since - 2 * SECOND, at) &&
      !overlaps(wrongClocks, since - VISIT_MS, at) &&
      !(wasDeserted && calendars.length > 1) &&
      !hasConflict
    if (!isHealthy) continue
    tally.healthy++
    if (fails) yield `false alarm: at ${time(at)}, ${reason}`
  }
}

/** Each claim in a reason must be true. A reason that makes none of these claims is a violation too. */
function* untruths(world, tally) {
  const { lives, runs, outages, losses, holds, wrongClocks, checks, options, isDisturbed, hasVisited } = world
  for (const { at, job, reason } of checks) {
    const past = runs.filter(({ from }) => from <= at + SECOND)
    for (const { slot, outcome } of job?.runs ?? [])
      if (outcome === 'succeeded' && !past.some((run) => run.plannedAt === +slot && run.outcome === outcome))
        yield `untrue: at ${time(at)}, the run of ${time(+slot)} is shown as a success`
    if (!job || reason === undefined) continue
    const slot = Number(job.runs.find(({ outcome }) => outcome === 'missed')?.slot)
    const isFuture = overlaps(wrongClocks, 0, at)
    const window = [slot - SKEW_MS, Math.min(at, slot + options.catchUpMs + SKEW_MS)]
    const endedAs = (name: string, outcome: string) =>
      past.some((run) => run.life.name === name && run.outcome === outcome && run.to <= at)
    const hasStarted = past.some(({ plannedAt }) => plannedAt === slot)
    const wasHolder = (name: string, from: number, to: number) =>
      name === 'operator'
        ? overlaps(holds, from, to)
        : lives.some((life) => life.name === name && life.from <= to && life.to + DEATH_MS >= from)
    const claims = [
      [/on (replica \d+), failed/, (name) => endedAs(name, 'failed')],
      [/on (replica \d+), was stopped by/, (name) => endedAs(name, 'failed') && world.stops.length > 0],
      [/on (replica \d+), lost its lease/, (name) => endedAs(name, 'lost') || isDisturbed(0, at)],
      [
        /on (replica \d+), was interrupted because its process shut down/,
        (name) => past.some(({ life, to }) => life.name === name && life.wasClosed && life.to <= Math.min(at, to)),
      ],
      [
        /on (replica \d+), did not start, because the store/,
        () => overlaps(outages, 0, at) || between(losses, 0, at) || isDisturbed(0, at),
      ],
      [
        /on ([^,]+), has no recorded end/,
        (name) =>
          overlaps(outages, 0, at) ||
          between(losses, 0, at) ||
          lives.some((life) => life.to <= at && [life.name, 'an unknown host'].includes(name)),
      ],
      [
        /another run is in progress/,
        () =>
          past.some((run) => run.to + DEATH_MS > at) ||
          isDisturbed(at - DEATH_MS, at) ||
          runs.some(({ from }) => Math.abs(from - at) < 5 * SECOND),
      ],
      [/the run for .* did not start/, () => !hasStarted || isFuture],
      [/no start is recorded for the run/, () => !hasStarted || isFuture || between(losses, slot - SKEW_MS, at)],
      [
        /no start is recorded for the planned time/,
        () => !past.some(({ from }) => from > +job.overdueAt && !between(losses, from, at)),
      ],
      [
        /on (replica \d+), was still running/,
        (name) =>
          isFuture ||
          past.some((run) => run.life.name === name && run.from <= slot + SKEW_MS && run.to + DEATH_MS >= slot),
      ],
      [/last tried, the key was held by (operator|replica \d+)/, (name) => isFuture || wasHolder(name, ...window)],
      [/limit of 1 on running jobs/, () => isFuture || overlaps(world.neighbours, ...window)],
      [/now held by (operator|replica \d+)/, (name) => wasHolder(name, at, at)],
      [/could not use the store \(/, () => isFuture || overlaps(outages, ...window) || between(losses, ...window)],
      [
        /none is running/,
        () =>
          isFuture ||
          between(losses, at - VISIT_MS, at) ||
          !lives.some(
            (life) =>
              life.calendar.cron === job.schedule.cron &&
              life.to > at &&
              hasVisited(life, Math.max(+job.overdueAt, ...losses.filter((loss) => loss < at)), at),
          ),
      ],
      [/clock is more than five minutes ahead/, () => isFuture],
      [
        /two schedules for more than an hour/,
        () => lives.some((life) => life.isCanary && at - world.rivalSince(life) > 59 * MINUTE),
      ],
      [
        /no run has succeeded/,
        () => !past.some(({ outcome, to }) => outcome === 'succeeded' && to > +job.overdueAt && to < at),
      ],
    ]
    const made = claims.flatMap(([pattern, isTrue]) => {
      const match = pattern.exec(reason)
      return match ? [isTrue(match[1])] : []
    })
    tally.reasons++
    if (made.length === 0 || made.includes(false)) yield `untrue: at ${time(at)}, ${reason}`
    const isBehindHold = holds.some(({ from, to }) => from < slot - SKEW_MS && to > at) && job.problem !== 'clock'
    if (job.state === 'overdue' && isBehindHold && !between(losses, 0, at) && !isFuture && !reason.includes('operator'))
      yield `unnamed: at ${time(at)} the operator held the key, but ${reason}`
  }
}

/** A hang or a failure stops nothing: it is reported, it is retried in time, and later times start. */
function* stalls(world, tally) {
  const { planned, lives, runs, errors, holds, wrongClocks, options, isDisturbed } = world
  const isClear = (calendar, from: number, to: number) =>
    to < world.to &&
    lives.some((life) => life.calendar === calendar && life.from < from && life.to > to) &&
    !isDisturbed(from, to) &&
    !overlaps(
      [...holds, ...world.neighbours, ...world.pauses, ...world.triggered],
      from - (world.isOperated ? DEATH_MS : 0),
      to,
    ) &&
    !overlaps(wrongClocks, 0, to)
  for (const { at, calendar, runs: own, mayBeSkipped } of planned) {
    const [from, to] = [at - SKEW_MS, at + SKEW_MS + world.jitterOf(calendar) + START_MS]
    if (own.length === 0 && !mayBeSkipped && isClear(calendar, from, to) && !overlaps(runs, from, to))
      yield `stalled: ${time(at)} did not start`
    for (const run of own.filter(({ outcome }) => outcome && outcome !== 'succeeded')) {
      const retry = own.find(({ attempt }) => attempt === run.attempt + 1)
      // If the runner has died, a survivor first looks after its own jitter.
      const looksAt = options.jitterMs && run.outcome === 'died' ? at + SKEW_MS + world.jitterOf(calendar) : 0
      const until = Math.max(run.to, looksAt) + START_MS + 10 * SECOND + world.retryDelayMs
      const hasRoom = hasRetryLeft(world, run) && until < at + calendar.periodMs - SKEW_MS
      const isAlone = !runs.some((other) => other.plannedAt !== at && overlaps([other], run.to, until))
      if (
        hasRoom &&
        isAlone &&
        !world.stops.some(({ plannedAt }) => plannedAt === at) &&
        !overlaps(world.pauses, (run.outcome === 'died' ? run.from : run.to) - 2 * SKEW_MS, until) &&
        isClear(calendar, run.to + 1, until) &&
        !isDisturbed(run.from, run.to - 1)
      ) {
        tally.retries++
        // After a loss of data, a time that has succeeded can start again. That run needs no retry.
        if (!retry && !own.some((other) => other.from > run.from || other.outcome === 'succeeded'))
          yield `no retry: attempt ${run.attempt} at ${time(at)} ended at ${time(run.to)}`
      }
      if (retry?.from > run.to + options.catchUpMs + DEATH_MS + 2 * SKEW_MS && !overlaps(wrongClocks, 0, retry.from))
        yield `late retry: attempt ${run.attempt} at ${time(at)} ended at ${time(run.to)}`
      const isEarly = run.outcome === 'failed' && retry?.from < run.to + (options.retryDelayMs ?? 0) - 2 * SKEW_MS
      if (
        options.retryDelayMs &&
        isEarly &&
        !isDisturbed(run.from, retry.from) &&
        !overlaps(wrongClocks, 0, retry.from)
      )
        yield `early retry: attempt ${run.attempt} at ${time(at)} ended at ${time(run.to)}`
      const isReported = errors.some(
        (each) => each.plannedAt === at && each.at >= run.to && each.at < run.to + 10 * SECOND,
      )
      if (run.outcome === 'lost' && Math.min(run.life.to, world.to) > run.to + 10 * SECOND && !isReported)
        yield `unreported: the run of ${time(at)} lost its lease, but onError was not called`
    }
  }
}

/** With `skipWhileRunning`, a time that comes during a run neither starts nor is reported. */
function* skips({ planned, calls, checks, wrongClocks, lives, isDisturbed, runs, triggered, losses }, tally) {
  if (wrongClocks.length + losses.length > 0 || lives.some(({ calendar }) => calendar !== lives[0].calendar)) return
  for (const { at, runs: own, mustBeSkipped } of planned) {
    const run = [...runs, ...triggered].findLast((each) => each.from < at && each.to > at)
    if (!mustBeSkipped || isDisturbed(run.from - MINUTE, run.to + MINUTE)) continue
    tally.skips++
    if (own.length > 0) yield `caught up: ${time(at)} came during a run`
    const isMiss = ({ outcome, slot, plannedAt = +slot }) => outcome === 'missed' && plannedAt === at
    if (calls.some(isMiss) || checks.some(({ job }) => job?.runs.some(isMiss))) yield `missed in a run: ${time(at)}`
  }
}

/** A time that comes during a rerun starts after it, however it ends, if the time's window is still open. */
function* reruns(world, tally) {
  const { planned, runs, triggered, lives, outages, holds, pauses, neighbours, wrongClocks, losses } = world
  if (wrongClocks.length + losses.length > 0 || lives.some(({ calendar }) => calendar !== lives[0].calendar)) return
  for (const { at, calendar, closes, runs: own, mayBeSkipped } of planned) {
    const rerun = triggered.find(({ plannedAt, from, to }) => world.isRerun(plannedAt) && from < at && at < to)
    if (!rerun || mayBeSkipped) continue
    const until = Math.max(rerun.to, at + SKEW_MS + world.jitterOf(calendar)) + START_MS
    const others = [...runs, ...triggered].filter((run) => run !== rerun && !own.includes(run))
    const isClear =
      until < Math.min(closes - SKEW_MS, world.to) &&
      lives.some((life) => life.from < at - MINUTE && life.to > until) &&
      !overlaps([...others, ...outages, ...holds, ...pauses, ...neighbours], at - DEATH_MS - SKEW_MS, until) &&
      !world.faults.includes('kill at a request')
    if (!isClear) continue
    tally.reruns++
    if (!(own[0]?.from < until)) yield `swallowed: ${time(at)} did not start after the rerun`
  }
}

/** No replica runs more jobs than its limit allows. Work that has lost its lease no longer counts. */
function* overruns({ runs, triggered, neighbours, checks, wrongClocks }) {
  for (const { at, job } of checks)
    if (job?.waitsForPlace && wrongClocks.length === 0 && !overlaps(neighbours, +job.nextRunAt, at))
      yield `untrue: at ${time(at)}, the job is said to wait for a place`
  for (const { life, from, to, lostAt = to } of neighbours)
    if ([...runs, ...triggered].some((run) => run.life === life && overlaps([run], from, Math.min(to, lostAt))))
      yield `over the limit: ${life.name}, after ${time(from)}`
}

export const newTally = () => ({
  alarms: 0,
  healthy: 0,
  reasons: 0,
  retries: 0,
  alerts: 0,
  pauses: 0,
  triggers: 0,
  resumes: 0,
  accepted: 0,
  deliveries: 0,
  recoveries: 0,
  skips: 0,
  reruns: 0,
  withdrawals: 0,
  crashes: 0,
  finalFailures: 0,
  excusedFailures: 0,
  onceSuccesses: 0,
  onceFailures: 0,
})

/**
 * Returns the violations in one history, and adds to `tally` how often each rule applied.
 * `under.isStrict` also counts the stated limit as one.
 */
export async function checkJob(seed: number, tally = newTally(), under = undefined): Promise<string[]> {
  const world = study(await playJob(seed, under))
  world.isStrict = under?.isStrict
  world.pauses = withLostResumes(world)
  const rules = world.isOperated
    ? [pauseRules, resumeRules, triggerRules, expiryRules, withdrawalRules]
    : [alarms, droppedTimes, falseAlarms, untruths]
  const violations = [
    ...rules,
    stalls,
    overruns,
    skips,
    reruns,
    alertRules,
    deliveryRules,
    missingWarnings,
    falseWarnings,
    hiddenFailures,
    falseFailures,
    successRules,
    retryRules,
    stopRules,
    detailRules,
  ].flatMap((rule) => [...rule(world, tally)])
  return violations.map(
    (each) => `${each} (seed ${seed}: ${world.faults.join(', ')}; ${inspect(world.options, { breakLength: 200 })})`,
  )
}
