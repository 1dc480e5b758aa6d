/** Decides which of a job's registrations are in force, and by when its next run must start. */
import type { SlotRecord } from '../slot-record.js'
import type { Confirmation, Registration, StoredRun } from './format.js'
import { MAX_SKEW_MS } from './record.js'

/** Two schedules for one key are expected for this long, during a rolling deploy. */
export const DEPLOY_MS = 3_600_000
/** A stored registration can lack `confirmed`, and so the time of its next write. It then gets the usual time. */
export const DEFAULT_SILENCE_MS = 1_500_000

export interface Deadline {
  readonly registration: Registration
  /** Unknown if that time has run without leaving a history. */
  readonly next: number | undefined
  readonly due: number
}

export const confirmationOf = ({ confirmed, order }: Registration): Confirmation =>
  confirmed ?? { at: order, since: order, by: order + DEFAULT_SILENCE_MS }

const isFuture = (time: number | undefined, wallMs: number): boolean =>
  time !== undefined && time > wallMs + MAX_SKEW_MS

/** Returns whether a host whose clock is ahead wrote the registration. Its deadlines then mean nothing. */
export const isFromFuture = ({ through, confirmed }: Registration, wallMs: number): boolean =>
  isFuture(through, wallMs) || isFuture(confirmed?.at, wallMs)

const othersOf = (own: Registration, all: readonly Registration[], wallMs: number) =>
  all.filter((each) => each !== own && !isFuture(confirmationOf(each).at, wallMs))

const successorsOf = (own: Registration, all: readonly Registration[], wallMs: number) =>
  othersOf(own, all, wallMs).filter(({ order }) => order > own.order)

/** A schedule that fell silent while another was confirmed has been replaced. */
const isReplaced = (own: Registration, all: readonly Registration[], wallMs: number): boolean =>
  successorsOf(own, all, wallMs).some((each) => confirmationOf(each).at > confirmationOf(own).by)

/** Returns when another schedule took over that is alive or has outlived this one, or else infinity. */
export function takenOverAt(own: Registration, all: readonly Registration[], wallMs: number): number {
  const outlivedAt = Math.min(confirmationOf(own).by, own.next)
  const hasTakenOver = (each: Registration) => confirmationOf(each).at > outlivedAt || confirmationOf(each).by > wallMs
  return Math.min(
    ...successorsOf(own, all, wallMs)
      .filter(hasTakenOver)
      .map(({ since }) => since),
  )
}

/**
 * Returns a deadline that has passed, or else that of the newest schedule. While two schedules may be alive, either
 * could be the one that was withdrawn, so a time is not overdue until the other schedule has fallen silent too.
 */
export function deadlineOf(all: readonly Registration[], slots: SlotRecord, wallMs: number): Deadline | undefined {
  const [newest] = all
  if (!newest) return undefined
  const times = [...slots.entries().map(({ id }) => id), ...(slots.twins.has(newest.next) ? [newest.next] : [])]
  const used = times.flatMap((id) => (typeof id === 'number' && !isFuture(id, wallMs) ? [id] : []))
  // The writer of a stored registration without `confirmed` was silent between planned times. That proves nothing.
  if (!newest.confirmed) return ownDeadline(newest, used)
  const inForce = all.filter((each) => !isReplaced(each, all, wallMs))
  const deadlines = all.flatMap((each) => {
    const deadline = ownDeadline(each, used)
    const wasLeftBehind = each !== newest && each.next <= Math.min(newest.since, takenOverAt(each, all, wallMs))
    if (wasLeftBehind) return used.some((time) => time >= each.next) ? [] : [deadline]
    if (!inForce.includes(each)) return []
    const silentAt = othersOf(each, inForce, wallMs).map((other) => {
      const { at, by, idlePollMs } = confirmationOf(other)
      // A withdrawn schedule that would sleep for a month must not hide the death of its successor for that long.
      return idlePollMs && each === newest ? Math.min(by, at + DEFAULT_SILENCE_MS) : by
    })
    return [{ ...deadline, due: Math.max(deadline.due, ...silentAt) }]
  })
  return deadlines.find(({ due }) => wallMs > due) ?? deadlines[0]
}

/** If the next planned time has run without leaving a history, the one after it is known only approximately. */
function ownDeadline(registration: Registration, used: readonly number[]): Deadline {
  const { next, due, laterDue } = registration
  const latest = Math.max(...used)
  const hasRun = used.includes(next) || latest > due
  return hasRun ? { registration, next: undefined, due: latest + laterDue - next } : { registration, next, due }
}

/** A start counts as late this long after it was possible. */
export const LATE_AFTER_MS = 60_000

/** Returns when the start of the next time becomes late. Jitter, the job's own runs and a deploy postpone that. */
export function lateAfter({ registration, due }: Deadline, runs: readonly StoredRun[]): number {
  const { next, confirmed } = registration
  const jitterMs = Math.min(confirmed?.jitterMs ?? Number.POSITIVE_INFINITY, (registration.due - next) / 2)
  const freeAt = Math.max(...runs.map(({ attempt, endedAt = 0 }) => (attempt > 0 ? endedAt : 0)))
  return Math.max(next + jitterMs + (due - registration.due), freeAt) + LATE_AFTER_MS
}

/** Returns a schedule that has been confirmed beside `own` for longer than a deploy takes, and still is. */
export function rivalOf(own: Registration, all: readonly Registration[], wallMs: number): Registration | undefined {
  const mine = own.confirmed
  return othersOf(own, all, wallMs).find(
    ({ confirmed: theirs }) =>
      mine &&
      theirs &&
      !(mine.shared || theirs.shared) &&
      wallMs <= Math.min(mine.by, theirs.by) &&
      Math.min(mine.at, theirs.at) - Math.max(mine.since, theirs.since) > DEPLOY_MS,
  )
}
