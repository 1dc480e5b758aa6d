/**
 * Keeps the history of a schedule up to date, in a loop of its own, so that a slow history cannot delay a planned time
 * and a long run cannot delay the report of a miss. An update is due on request, after a failed one, and when a
 * catch-up window has closed.
 */
import { onAbort } from '../util/cancellation.js'
import { HistoryPoller } from './history-poller.js'
import type { PlannedTime, ScheduleContext } from './planned-time.js'
import { Sleeper, START_POLL, Tries } from './waiting.js'

const HISTORY_POLL = { baseMs: 500, capMs: 30_000 }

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
    const { jobs, ledger } = this.#context
    const { clock } = jobs
    const leave = HistoryPoller.of(jobs).join({
      visit: (mayConfirm) => this.request(mayConfirm),
      hasRival: () => (ledger.record?.schedules.length ?? 0) > 1,
    })
    onAbort(ended, () => this.#sleeper.wake())
    let missAt = Number.POSITIVE_INFINITY
    while (!ended.aborted && !jobs.isClosed) {
      const waitMs = this.#failures.count > 0 ? this.#failures.tryAt - clock.now() : missAt - clock.wall()
      const mayWait = !this.#request?.mayConfirm && !ledger.hasUnsaved
      if (this.#isYielding && mayWait) await this.#sleeper.sleep(Number.POSITIVE_INFINITY)
      else if (waitMs > 0 && !this.#request) await this.#sleeper.sleep(waitMs)
      else {
        const startedAt = clock.wall()
        await this.#update()
        missAt = ledger.nextMissAt(startedAt)
      }
    }
    leave()
  }

  async #update(): Promise<void> {
    const { jobs, ledger, stopped } = this.#context
    const mayConfirm = this.#request?.mayConfirm ?? false
    this.#request = undefined
    const time = this.#owner.currentTime()
    const isComplete = await ledger.update(time.isSlotUsed ? time.at : undefined, mayConfirm).catch((error) => {
      if (!stopped.aborted) jobs.warn(error)
      return false
    })
    if (isComplete) this.#failures.reset()
    else this.#failures.add(this.#pauseAfterFailure(time))
    this.#owner.onUpdate(isComplete)
  }

  #pauseAfterFailure(time: PlannedTime): typeof HISTORY_POLL {
    const { jobs, ledger } = this.#context
    // Only the stored registration can show that a time before this call of `schedule()` is planned.
    const mayCatchUp = !ledger.record && !ledger.isPlanned(time.at) && jobs.clock.wall() <= ledger.windowEnd(time.at)
    return mayCatchUp ? START_POLL : HISTORY_POLL
  }
}
