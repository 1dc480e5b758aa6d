import { LiveLine } from '../../../src/cli/output/live-line.js'
import { say } from '../../../src/cli/output/output.js'
import { formatDuration } from '../../../src/util/format-duration.js'
import { violationsSoFar } from '../../torture/checks.js'
import type { History } from '../../torture/history.js'
import type { Step } from '../../torture/schedule.js'
import { now } from '../../torture/time.js'
import { plural } from './summary.js'

const LOG_EVERY_MS = 30_000

/** Shows a status line on a terminal, and otherwise prints a line now and then. */
export class Progress extends LiveLine {
  #loggedAt = now()
  #stallLoggedAt = -Infinity

  onCycle({ fault, workload }: Step, history: History, total: number | undefined): void {
    if (!this.isLive && now() - this.#loggedAt < LOG_EVERY_MS) return
    this.#loggedAt = now()
    const load = history.service ? 'service' : workload
    const text =
      `${formatDuration(now() - history.startedAt)}, ${plural(violationsSoFar(history), 'violation')}, ` +
      `fault ${history.cycles.length + 1}${total ? ` of ${total}` : ''}: ${fault} (${load})`
    if (this.isLive) this.show(text)
    else say(text)
  }

  /** Prints a line even on a terminal, where the status line would cut off the error. */
  onStall(stalledMs: number, storeError: string): void {
    const text = `no worker has acquired a lease for ${formatDuration(stalledMs)}`
    if (now() - this.#stallLoggedAt >= LOG_EVERY_MS) {
      this.#stallLoggedAt = now()
      say(`${text}; last store error: ${storeError}`)
    }
    this.show(text)
  }
}
