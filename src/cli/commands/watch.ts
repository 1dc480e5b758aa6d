/** Implements `--watch`: polls the store, and either redraws the terminal or prints each change. */

import { constants } from 'node:os'
import { isatty } from 'node:tty'
import { clockTime, isoTime } from '../../display/wall-time.js'
import { sleep, systemEnvironment } from '../../runtime/environment.js'
import { errorMessage } from '../../util/error-message.js'
import { formatDuration } from '../../util/format-duration.js'
import { EXIT, exitCodeOf, signalExitCode } from '../exit.js'
import { print, printable, say } from '../output/output.js'
import { Screen, terminalSize } from '../output/screen.js'
import type { Parsed } from '../parser/args.js'
import { readFlags } from '../parser/flags.js'
import { WATCH_FLAGS } from '../specs/spec.js'

interface WatchSource<T> {
  /** The heading of the screen. */
  readonly title: string
  /** The store's location, for messages. */
  readonly location: string
  readonly poll: () => Promise<T>
  /** Returns the fields that are compared to detect a change. */
  readonly identity: (result: T) => unknown
  /** Formats a result to fit `width` terminal cells, or in full if `width` is `null`. */
  readonly text: (result: T, width: number | null) => string
  readonly json: (result: T) => unknown
}

const DEFAULT_INTERVAL_MS = 1_000
/** How long a signal waits for a write to finish. */
const WRITE_TIMEOUT_MS = 2_000
/** Exit codes of the errors that are retried after the first successful poll. */
const RETRYABLE: readonly (number | null)[] = [EXIT.unavailable, EXIT.held, EXIT.unsafe]

/** Returns the polling interval, or `null` without `--watch`. */
export function parseInterval(parsed: Parsed): number | null {
  const { watch, intervalMs = DEFAULT_INTERVAL_MS } = readFlags(parsed, WATCH_FLAGS)
  return watch ? intervalMs : null
}

/**
 * Polls until a signal arrives (exit 128 + n) or a write finds stdout closed (exit 0). Rejects if the first poll fails.
 */
export async function watch<T>(source: WatchSource<T>, intervalMs: number, json: boolean): Promise<number> {
  const first = await source.poll()
  const watcher = new Watcher(source, intervalMs, json)
  try {
    return await Promise.race([untilSignal(() => watcher.isWriting), watcher.run(first)])
  } finally {
    watcher.close()
  }
}

/**
 * Resolves with the exit code for the first signal. Node.js cannot exit while a write is blocked on a full pipe, so
 * if the write does not finish, the signal is raised again with its default action.
 */
export function untilSignal(isWriting: () => boolean): Promise<number> {
  return new Promise((resolve) => {
    for (const signal of ['SIGINT', 'SIGTERM', 'SIGHUP', 'SIGQUIT'] as const) {
      process.once(signal, async () => {
        const { clock } = systemEnvironment()
        const deadline = clock.now() + WRITE_TIMEOUT_MS
        while (isWriting() && clock.now() < deadline) await sleep(clock, 5, { keepAlive: true })
        if (!isWriting()) return resolve(signalExitCode(constants.signals[signal]))
        process.removeAllListeners(signal)
        process.kill(process.pid, signal)
      })
    }
  })
}

class Watcher<T> {
  readonly #source: WatchSource<T>
  readonly #intervalMs: number
  #isClosed = false
  readonly #json: boolean
  readonly #screen: Screen | null
  readonly #clock = systemEnvironment().clock
  #wake = new AbortController()
  /** The wall-clock start time and latest error of the current outage. */
  #outage: { readonly since: number; readonly message: string } | null = null
  #lastPrinted: string | null = null
  isWriting = false

  constructor(source: WatchSource<T>, intervalMs: number, json: boolean) {
    this.#source = source
    this.#intervalMs = intervalMs
    this.#json = json
    this.#screen = json || !isatty(1) ? null : new Screen(() => this.#wake.abort())
  }

  async run(first: T): Promise<number> {
    let result = first
    while (!this.#isClosed && (await this.#show(result))) {
      await this.#pause()
      const next = await this.#poll()
      if (next) result = next.result
    }
    return EXIT.ok
  }

  close(): void {
    this.#isClosed = true
    this.#screen?.close()
  }

  async #poll(): Promise<{ readonly result: T } | null> {
    try {
      const result = await this.#source.poll()
      if (this.#outage && !this.#screen) say(`${this.#source.location} is available again`)
      this.#outage = null
      return { result }
    } catch (error) {
      // After a signal, the store is closed under a poll that is still running.
      if (this.#isClosed) return null
      if (!RETRYABLE.includes(exitCodeOf(error))) throw error
      const message = errorMessage(error)
      if (!this.#outage && !this.#screen) say(`${message}; retrying every ${formatDuration(this.#intervalMs)}`)
      this.#outage = { since: this.#outage?.since ?? this.#clock.wall(), message }
      return null
    }
  }

  /** Displays a result. Returns `false` if the reader has closed stdout. */
  async #show(result: T): Promise<boolean> {
    if (this.#screen) {
      await this.#screen.draw(this.#renderPage(result))
      return true
    }
    const identity = JSON.stringify(this.#source.identity(result))
    if (identity === this.#lastPrinted) return true
    this.#lastPrinted = identity
    const text = this.#json
      ? JSON.stringify(this.#source.json(result))
      : `${isoTime(this.#clock.wall())}\n${this.#source.text(result, null)}`
    this.isWriting = true
    const isOpen = await print(`${text}\n`)
    this.isWriting = false
    return isOpen
  }

  #renderPage(result: T): string {
    const { title, text } = this.#source
    const every = formatDuration(this.#intervalMs)
    const head = printable(`${title} · ${clockTime(this.#clock.wall())} · every ${every}, Ctrl-C to quit`)
    const outage =
      this.#outage && printable(`unavailable since ${clockTime(this.#outage.since)}: ${this.#outage.message}; retrying`)
    return `${head}\n${outage ?? ''}\n${text(result, terminalSize()?.columns ?? null)}`
  }

  async #pause(): Promise<void> {
    this.#wake = new AbortController()
    await sleep(this.#clock, this.#intervalMs, { signal: this.#wake.signal, keepAlive: true })
  }
}
