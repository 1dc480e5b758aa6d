/**
 * Keeps the history of a schedule up to date, in a loop of its own, so that a slow history cannot delay a planned time
 * and a long run cannot delay the report of a miss. An update is due on request, after a failed one, and when a
 * catch-up window has closed.
 */
import { sleepsWhenIdle } from '../core/jobs/idle-poll.js'
import type { LeaseError } from '../errors.js'
import { onAbort } from '../util/cancellation.js'
import { HistoryPoller } from './history-poller.js'
import type { PlannedTime, ScheduleContext } from './planned-time.js'
import { Sleeper, START_POLL, Tries } from './waiting.js'

const HISTORY_POLL = { baseMs: 500, capMs: 30_000 }
/** Until the end of a run is stored, the other replicas may take it for dead. */
const UNSAVED_POLL = { baseMs: 500, capMs: 1_000 }
/** A store that can be read and has refused this many writes is not recovering from an outage. */
const MAX_PROMPT_WRITES = 60
/** Replicas that start together queue to write the same registration. Those that give up find it at their next read. */
const QUIET_WRITES = 3
/** How often a sleeping schedule looks at the run of another replica, so that its gauges show the result. */
const FOLLOW_RUN_MS = 60_000

const isBadRecord = (error: unknown): boolean => (error as LeaseError).code === 'ERR_LEASE_BAD_RECORD'

export interface UpkeepOwner {
  currentTime(): PlannedTime
  onUpdate(isComplete: boolean): void
}

export class Upkeep {
  readonly #context: ScheduleContext
  readonly #owner: UpkeepOwner
  readonly #sleeper: Sleeper
  readonly #failures: Tries
  #request: { readonly mayConfirm: boolean } | undefined
  #isYielding = false
  #failedWrites = 0

  constructor(context: ScheduleContext, owner: UpkeepOwner) {
    this.#context = context
    this.#owner = owner
    this.#sleeper = new Sleeper(context.jobs.clock)
    this.#failures = new Tries(context.jobs.host.settings.environment)
  }

  /** With `mayConfirm`, a confirmation that has grown old is reason enough to write. */
  request(mayConfirm = false): void {
    if (!this.#request?.mayConfirm) this.#request = { mayConfirm }
    this.#sleeper.wake()
  }

  /** A start updates the history itself, and on a slow store it would have to queue behind this loop. */
  yieldToStart(isStarting: boolean): void {
    if (this.#isYielding) this.#sleeper.wake()
    this.#isYielding = isStarting
  }

  /** Resolves once `ended` has aborted and no update is in progress. */
  async run(ended: AbortSignal): Promise<void> {
    const { jobs, history, idlePollMs } = this.#context
    const { clock } = jobs
    const leave = HistoryPoller.of(jobs, idlePollMs).join({
      visit: (mayConfirm) => this.request(mayConfirm),
      hasRival: () => (history.record?.schedules.length ?? 0) > 1,
    })
    onAbort(ended, () => this.#sleeper.wake())
    let dueAt = Number.POSITIVE_INFINITY
    while (!ended.aborted && !jobs.isClosed) {
      const waitMs = this.#failures.count > 0 ? this.#failures.tryAt - clock.now() : dueAt - clock.wall()
      const mayWait = !this.#request?.mayConfirm && !history.hasUnsaved
      if (this.#isYielding && mayWait) await this.#sleeper.sleep(Number.POSITIVE_INFINITY)
      else if (waitMs > 0 && !this.#request) await this.#sleeper.sleep(waitMs)
      else dueAt = await this.#update()
    }
    leave()
  }

  /** Resolves with when the next update is due if this one has succeeded, on the wall clock. */
  async #update(): Promise<number> {
    const { jobs, history, stopped, idlePollMs } = this.#context
    const startedAt = jobs.clock.wall()
    const time = this.#owner.currentTime()
    const mayConfirm = this.#request?.mayConfirm ?? false
    this.#request = undefined
    let isComplete = false
    let isRunning = false
    try {
      const isSaved = await history.update(
        time.isSlotUsed ? time.at : undefined,
        mayConfirm,
        this.#failedWrites < QUIET_WRITES,
      )
      this.#failedWrites = isSaved ? 0 : this.#failedWrites + 1
      if (sleepsWhenIdle(idlePollMs) && !stopped.aborted) isRunning = await this.#readBeforeSleep()
      isComplete = isSaved
    } catch (error) {
      if (isBadRecord(error)) this.#failedWrites++
      if (!stopped.aborted) jobs.warn(error)
      history.clockCheck.storeFailed()
    }
    if (isComplete) this.#failures.reset()
    else this.#failures.add(this.#pauseAfterFailure(time))
    this.#owner.onUpdate(isComplete)
    return Math.min(history.nextMissAt(startedAt), isRunning ? startedAt + FOLLOW_RUN_MS : Number.POSITIVE_INFINITY)
  }

  /** Reads the triggers, which no poll may do in time. Resolves with whether a run is in progress. */
  async #readBeforeSleep(): Promise<boolean> {
    const { jobs, key, history, stopped } = this.#context
    await jobs.controls.load(key).catch((error) => {
      // Each start warns of it.
      if (!isBadRecord(error)) throw error
    })
    if (stopped.aborted || history.record?.runs.find(({ attempt }) => attempt > 0)?.outcome !== 'running') return false
    return !!(await jobs.ownStatus(key, stopped))?.runs.some(({ outcome }) => outcome === 'running')
  }

  #pauseAfterFailure(time: PlannedTime): typeof HISTORY_POLL {
    const { jobs, history } = this.#context
    if (history.hasUnsaved && this.#failedWrites < MAX_PROMPT_WRITES) return UNSAVED_POLL
    // Only the stored registration can show that a time before this call of `schedule()` is planned.
    const mayCatchUp = !history.record && !history.isPlanned(time.at) && jobs.clock.wall() <= history.windowEnd(time.at)
    return mayCatchUp ? START_POLL : HISTORY_POLL
  }
}
