import { type CheckName, check, type Violation } from './checkers.js'
import { scheduleOf } from './schedule.js'
import type { Setting } from './setting.js'
import { withoutStacks } from './without-stacks.js'
import { type Outcome, play } from './world.js'

/** Totals over a number of schedules. Combine tallies with {@link sum}. */
export interface Tally {
  readonly schedules: number
  /** The number of leases granted. */
  readonly leases: number
  readonly writes: number
  /** The number of writes that the resource rejected because of a stale fencing token. */
  readonly refused: number
  /**
   * The number of schedules with two simultaneous holders or, with `breaks: 'pause'`, with a write during another
   * client's lease. It should be 0 unless an assumption is deliberately broken.
   */
  readonly overlaps: number
  readonly failures: readonly Failure[]
  /** A hash of all events. It depends only on the code, the setting and the set of seeds. */
  readonly fingerprint: number
}

/** A seed whose run broke a guarantee. */
export interface Failure {
  readonly seed: number
  readonly violations: readonly Violation[]
}

/** The empty tally. */
export const NOTHING: Tally = {
  schedules: 0,
  leases: 0,
  writes: 0,
  refused: 0,
  overlaps: 0,
  failures: [],
  fingerprint: 0,
}

/**
 * Runs `count` schedules, starting at seed `first`. `onEach` receives the running total and can return `false` to stop.
 * @example
 * ```ts
 * import { campaign } from 'holdfast/simulation'
 *
 * const { leases, failures } = await campaign(
 *   { members: 3, memory: 'lost' },
 *   1,
 *   100,
 * )
 * console.log(leases, failures)
 * ```
 */
export function campaign(
  setting: Setting,
  first: number,
  count: number,
  onEach: (tally: Tally) => unknown = () => {},
): Promise<Tally> {
  return withoutStacks(async () => {
    let tally = NOTHING
    for (let seed = first; seed < first + count; seed++) {
      tally = sum(tally, toTally(await play(scheduleOf(seed, setting))))
      if (onEach(tally) === false) break
    }
    return tally
  })
}

/**
 * Adds two tallies.
 * @example
 * ```ts
 * import { campaign, sum } from 'holdfast/simulation'
 *
 * const setting = { members: 3, memory: 'lost' } as const
 * console.log(
 *   sum(await campaign(setting, 1, 10), await campaign(setting, 11, 10)),
 * )
 * ```
 */
export function sum(a: Tally, b: Tally): Tally {
  return {
    schedules: a.schedules + b.schedules,
    leases: a.leases + b.leases,
    writes: a.writes + b.writes,
    refused: a.refused + b.refused,
    overlaps: a.overlaps + b.overlaps,
    failures: b.failures.length > 0 ? [...a.failures, ...b.failures] : a.failures,
    fingerprint: (a.fingerprint ^ b.fingerprint) >>> 0,
  }
}

/** The checks that may fail when an assumption is broken. Fencing must keep the resource safe even then. */
const EXPECTED: readonly CheckName[] = ['exclusion']

/**
 * Returns the violations that a deliberately broken assumption does not explain.
 * @example
 * ```ts
 * import { play, scheduleOf, unexpected } from 'holdfast/simulation'
 *
 * const outcome = await play(
 *   scheduleOf(7, { members: 3, memory: 'lost', breaks: 'failover' }),
 * )
 * console.log(unexpected(outcome)) // []
 * ```
 */
export function unexpected(outcome: Outcome, found = check(outcome)): readonly Violation[] {
  return outcome.schedule.breaks === undefined ? found : found.filter(({ check }) => !EXPECTED.includes(check))
}

function toTally(outcome: Outcome): Tally {
  const { history, schedule } = outcome
  const found = check(outcome)
  const violations = unexpected(outcome, found)
  const hadTwoHolders = found.some(({ check }) => check === 'exclusion')
  return {
    schedules: 1,
    leases: history.holds.length,
    writes: history.writes.length,
    refused: history.writes.filter((write) => write.outcome === 'refused').length,
    overlaps: (schedule.breaks === 'pause' ? wroteDuringOtherLease(outcome) : hadTwoHolders) ? 1 : 0,
    failures: violations.length > 0 ? [{ seed: schedule.seed, violations }] : [],
    // Each seed is hashed separately and combined with XOR, so the order of execution does not matter.
    fingerprint: Math.imul(history.fingerprint ^ schedule.seed, 0x9e3779b1) >>> 0,
  }
}

/** Returns whether a write arrived while a different lease was valid. */
const wroteDuringOtherLease = ({ history: { holds, writes } }: Outcome): boolean =>
  writes.some(({ at, fence }) =>
    holds.some((hold) => !hold.key && hold.fence !== fence && hold.from <= at && at < hold.until),
  )
