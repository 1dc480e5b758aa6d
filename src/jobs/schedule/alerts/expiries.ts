/**
 * Follows each trigger that this process has heard of until it starts, expires or is withdrawn, even if the store
 * loses it.
 */
import { EXPIRY_DELAY_MS, type StoredTrigger, triggerSlot } from '../../control/format.js'
import type { JobRun } from '../../history/status.js'
import type { ScheduleContext } from '../context.js'
import type { FailureId, JobAlert } from './failure.js'

export class Expiries {
  readonly #context: ScheduleContext
  readonly #createdAt: number
  readonly #open = new Map<FailureId, StoredTrigger>()
  #seen: readonly StoredTrigger[] = []

  constructor(context: ScheduleContext) {
    this.#context = context
    this.#createdAt = context.jobs.clock.wall()
  }

  /** The time until the next trigger counts as expired, or `Infinity`. */
  get nextInMs(): number {
    const expiresAt = Math.min(...[...this.#open.values()].map((each) => each.expiresAt))
    return expiresAt + EXPIRY_DELAY_MS + 1 - this.#context.jobs.clock.wall()
  }

  /** Returns whether there is a new trigger. */
  notice(): boolean {
    const { jobs, key } = this.#context
    const { triggers } = jobs.controls.known(key)
    const added = triggers.filter(({ id }) => !this.#seen.some((each) => each.id === id))
    this.#seen = triggers
    for (const trigger of added) this.#open.set(triggerSlot(trigger), trigger)
    for (const trigger of triggers) if (trigger.withdrawn) this.#open.delete(triggerSlot(trigger))
    return added.length > 0
  }

  /** Returns whether `id` is that of a trigger that was waiting. */
  began(id: FailureId): boolean {
    this.notice()
    return this.#open.delete(id)
  }

  /** Returns whether `id` is that of a withdrawn trigger, even one that `take` has returned as expired. */
  isWithdrawn(id: FailureId): boolean {
    const { jobs, key } = this.#context
    return jobs.controls.known(key).triggers.some((each) => each.withdrawn && triggerSlot(each) === id)
  }

  /** Returns each expiry once. One from before this schedule counts only if it is among the `recent` entries. */
  async take(recent: readonly JobRun[]): Promise<[FailureId, JobAlert][]> {
    const { jobs, key, history } = this.#context
    this.notice()
    if (this.#open.size === 0) return []
    const wallMs = jobs.clock.wall()
    const slots = await jobs.peekSlots(key)
    return [...this.#open].flatMap(([slot, { id, plannedAt, expiresAt }]): [FailureId, JobAlert][] => {
      const hasStarted = slots.has(slot) || !!history.record?.runsOf(slot).length
      if (!hasStarted && wallMs <= expiresAt + EXPIRY_DELAY_MS) return []
      this.#open.delete(slot)
      const entry = recent.find(({ trigger }) => trigger?.id === id)
      const hasOtherOutcome = entry !== undefined && entry.outcome !== 'missed'
      const predatesSchedule = entry === undefined && expiresAt < this.#createdAt
      if (hasStarted || hasOtherOutcome || predatesSchedule) return []
      return [[slot, { key, outcome: 'missed', plannedAt: new Date(plannedAt), count: 1, triggered: true }]]
    })
  }
}
