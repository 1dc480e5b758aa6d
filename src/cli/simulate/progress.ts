import { systemEnvironment, type Timer } from '../../runtime/environment.js'
import { formatDuration } from '../output/duration.js'
import { isLive, terminalWidth } from '../output/live-terminal.js'
import { say, showStatus } from '../output/output.js'
import { beginning } from '../output/width.js'
import { controllingTerminal } from '../process/terminal.js'
import { counted } from './table.js'

const REFRESH_MS = 250
/** Where nothing can be updated in place, whoever waits so long is told once how much longer it takes. */
const LONG_MS = 10_000
const WIDEST_BAR = 24
/** Beside it. The bar stays where it is, whatever the numbers become. */
const WIDEST_TEXT = 68

/** How far a long run is, how fast, and what is left. */
export class Progress {
  readonly #total: number
  readonly #clock = systemEnvironment().clock
  readonly #began = this.#clock.now()
  readonly #isLive = isLive(process.env)
  readonly #terminal = controllingTerminal()
  #done = 0
  #timer: Timer

  constructor(total: number) {
    this.#total = total
    this.#timer = this.#clock.timer(this.#isLive ? REFRESH_MS : LONG_MS, () => this.#tell())
  }

  add(count: number): void {
    this.#done += count
  }

  close(): void {
    this.#timer.cancel()
    showStatus(null)
  }

  #tell(): void {
    if (!this.#isLive) return say(this.#text())
    this.#timer = this.#clock.timer(REFRESH_MS, () => this.#tell())
    // A job in the background must not write into what is typed to another.
    if (this.#terminal?.isForeground() === false) return
    const width = terminalWidth() - 1
    const room = Math.min(WIDEST_BAR, width - WIDEST_TEXT)
    showStatus(
      beginning(`holdfast: ${room > 0 ? `${bar(this.#done / this.#total, room)} ` : ''}${this.#text()}`, width),
    )
  }

  #text(): string {
    const ms = this.#clock.now() - this.#began
    const played = `${counted(this.#done)} of ${counted(this.#total)} schedules`
    if (this.#done === 0) return played
    const leftMs = (ms / this.#done) * (this.#total - this.#done)
    return `${played}, ${counted((this.#done / ms) * 1_000)} a second, ${formatDuration(Math.ceil(leftMs / 1_000) * 1_000)} left`
  }
}

const bar = (part: number, width: number): string => {
  const full = Math.round(part * width)
  return '█'.repeat(full) + '░'.repeat(width - full)
}
