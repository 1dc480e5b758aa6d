/** Starts the runs that `triggerJob()` asks for. Each is a named slot, so it runs once and uses up no planned time. */
import type { ActiveLease } from '../../core/active-lease.js'
import { mergeTriggers, type StoredTrigger, triggerSlot } from '../control/format.js'
import type { SlotRun } from '../run/finish.js'
import { startRun } from '../run/start.js'
import { DEFAULT_RETAIN_MS, type SlotRecord } from '../slot-record.js'
import type { ScheduleContext } from './context.js'

export class Triggers {
  readonly #context: ScheduleContext
  /** Most jobs never have a trigger, so the set is created on first use. */
  #finishedIds: Set<string> | undefined
  /** The triggers that could still start when `next()` last looked. */
  #awaited: readonly StoredTrigger[] = []

  constructor(context: ScheduleContext) {
    this.#context = context
  }

  /** The triggers that have started here or elsewhere, have expired or were withdrawn. */
  get #finished(): Set<string> {
    this.#finishedIds ??= new Set()
    return this.#finishedIds
  }

  /** Returns the oldest trigger that may still start, and does not name a time of another schedule of the key. */
  next(): StoredTrigger | undefined {
    const { jobs, key, registrar } = this.#context
    const { triggers } = jobs.controls.known(key)
    for (const id of this.#finishedIds ?? []) if (!triggers.some((each) => each.id === id)) this.#finished.delete(id)
    for (const { id, withdrawn } of triggers) if (withdrawn) this.#finished.add(id)
    const open = triggers.filter((trigger) => !this.#finished.has(trigger.id) && !this.#hasExpired(trigger))
    this.#awaited = open
    return open.find(({ plannedAt }) => !registrar.isOfSibling(plannedAt))
  }

  /** Returns whether an expired trigger may have run since the last success, and died without a history entry. */
  hasUnexplained(): boolean {
    const { jobs, key, history } = this.#context
    const { record } = history
    const since = Math.max(record?.lastSuccessAt ?? 0, record?.completeSince ?? 0)
    const expired = jobs.controls.known(key).triggers.filter(({ expiresAt }) => expiresAt < jobs.clock.wall())
    return expired.some((trigger) => trigger.expiresAt > since && !record?.runsOf(triggerSlot(trigger)).length)
  }

  #hasExpired(trigger: StoredTrigger): boolean {
    if (this.#context.jobs.clock.wall() <= trigger.expiresAt) return false
    this.#finished.add(trigger.id)
    if (this.#awaited.some(({ id }) => id === trigger.id)) void this.#warnUnlessStarted(trigger)
    return true
  }

  /** Another replica may have run it while this one was busy. */
  async #warnUnlessStarted(trigger: StoredTrigger): Promise<void> {
    const { jobs, key, stopped } = this.#context
    if (stopped.aborted || (await this.#hasStarted(trigger))) return
    if ((await this.#isWithdrawn(trigger).catch(() => false)) || jobs.isClosed) return
    const message =
      `A trigger of the job ${JSON.stringify(key)} expired while its key was held, the store failed ` +
      'or the limit on running jobs was reached. Trigger the job again.'
    jobs.host.settings.warn('HOLDFAST_TRIGGER_EXPIRED', message, key, true)
  }

  async #hasStarted(trigger: StoredTrigger): Promise<boolean> {
    const { jobs, key } = this.#context
    const slots = await jobs.peekSlots(key).catch(() => undefined)
    return !!slots?.has(triggerSlot(trigger))
  }

  async #isWithdrawn({ id }: StoredTrigger): Promise<boolean> {
    const { jobs, key } = this.#context
    const triggers = mergeTriggers(await jobs.controls.peek(key), jobs.controls.known(key), jobs.clock.wall())
    return triggers.some((each) => each.id === id && each.withdrawn)
  }

  /**
   * Announces the start in the slot record, and then reads the mark. `stopJob()` writes the mark and then reads the
   * slot record, so at least one of the two sees the other.
   */
  async #claim(trigger: StoredTrigger, lease: ActiveLease, slots: SlotRecord): Promise<void> {
    const value = slots.encode([triggerSlot(trigger), String(lease.fence)])
    // A repeated write could arrive late, and replace the one that records the slot.
    await lease.writeRecord({ value, retainMs: Math.max(slots.retainMs, DEFAULT_RETAIN_MS) }, 0)
    if (await this.#isWithdrawn(trigger)) this.#finished.add(trigger.id)
  }

  /** The slots often show that another replica has taken the trigger, which saves taking the key. */
  async isTaken(trigger: StoredTrigger): Promise<boolean> {
    if (await this.#hasStarted(trigger)) this.#finished.add(trigger.id)
    return this.#finished.has(trigger.id)
  }

  /** Resolves with `null` if the trigger must not start. Does not release the lease. */
  async begin(trigger: StoredTrigger, lease: ActiveLease): Promise<SlotRun | null> {
    const { jobs, registrar, recording, stopped } = this.#context
    const { id, by, plannedAt } = trigger
    const slot = triggerSlot(trigger)
    const mayStart = () => !this.#finished.has(id) && !stopped.aborted && !this.#hasExpired(trigger)
    const run = await startRun<null>(jobs, lease, {
      slot,
      readsPause: false,
      decide: async (slots) => {
        if (slots.has(slot)) this.#finished.add(id)
        if (mayStart()) await this.#claim(trigger, lease, slots)
        if (!mayStart()) return null
        const closedUpTo = registrar.latestClosed()
        return {
          ...recording,
          slot,
          trigger: { id, by, plannedAt },
          attempt: 1,
          wallMs: jobs.clock.wall(),
          retainMs: DEFAULT_RETAIN_MS,
          repeatsWrites: true,
          // The earlier misses are recorded first, so that a successful trigger ends their problem.
          describe: (record) => registrar.register(record, slots, Math.min(closedUpTo, registrar.latestClosed())),
        }
      },
    })
    if (run) this.#finished.add(id)
    return run
  }
}
