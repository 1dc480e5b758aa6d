import { LiveLine } from '../../../src/cli/output/live-line.js'
import { say } from '../../../src/cli/output/output.js'
import { systemEnvironment, type Timer } from '../../../src/runtime/environment.js'
import { formatDuration } from '../../../src/util/format-duration.js'
import { formatCount } from './table.js'

/** Without an interactive terminal, a single progress message is printed after this delay. */
const NOTICE_DELAY_MS = 10_000
const TEXT_WIDTH = 68

/** Displays the progress, speed and remaining time of a run. */
export class Progress {
  readonly #total: number
  readonly #clock = systemEnvironment().clock
  readonly #startedAt = this.#clock.now()
  readonly #line = new LiveLine()
  readonly #notice: Timer | undefined
  #done = 0

  constructor(total: number) {
    this.#total = total
    this.#line.refresh(() => this.#line.show(this.#text(), { done: this.#done / total, reserve: TEXT_WIDTH }))
    if (!this.#line.isLive) this.#notice = this.#clock.timer(NOTICE_DELAY_MS, () => say(this.#text()))
  }

  add(count: number): void {
    this.#done += count
  }

  close(): void {
    this.#notice?.cancel()
    this.#line.close()
  }

  #text(): string {
    const ms = this.#clock.now() - this.#startedAt
    const played = `${formatCount(this.#done)} of ${formatCount(this.#total)} schedules`
    if (this.#done === 0) return played
    const leftMs = (ms / this.#done) * (this.#total - this.#done)
    const remaining = formatDuration(Math.ceil(leftMs / 1_000) * 1_000)
    return `${played}, ${formatCount((this.#done / ms) * 1_000)} per second, ${remaining} left`
  }
}
