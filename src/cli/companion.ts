import type { ChildProcess } from 'node:child_process'
import type { Clock, Timer } from '../runtime/environment.js'

/** A process that exits sooner than this is presumed to be crashing, and is restarted with exponential backoff. */
const SHORT_LIFE_MS = 1_000
const PAUSE_MS = 250
const LONGEST_PAUSE_MS = 5_000

export interface CompanionEvents {
  /** Called for each line that the process writes to stdout. */
  said(line: string): void
  /** Called after a replacement process has been started. */
  replaced(): void
  /** Called when spawning fails. The spawn is retried. */
  failed(error: NodeJS.ErrnoException): void
}

/** A child process that is restarted whenever it exits. Each replacement receives the last line that was sent. */
export class Companion {
  readonly #spawn: () => ChildProcess
  readonly #clock: Clock
  readonly #events: CompanionEvents
  #child: ChildProcess
  #bornAt: number
  #line = ''
  #pauseMs = 0
  #isLeft = false
  #next: Timer | undefined
  #stopped: Promise<void> | null = null
  /** Resolves when the current process exits. */
  #gone: Promise<void> = Promise.resolve()

  constructor(spawn: () => ChildProcess, clock: Clock, events: CompanionEvents) {
    this.#spawn = spawn
    this.#clock = clock
    this.#events = events
    this.#bornAt = clock.now()
    this.#child = this.#start()
  }

  /** The process ID, or `undefined` while no process is running. */
  get pid(): number | undefined {
    return this.#child.exitCode === null && this.#child.signalCode === null ? this.#child.pid : undefined
  }

  /** The process's stdin, for sharing with another writer. End of input arrives only after every writer has exited. */
  get pipe() {
    const { stdin } = this.#child
    return stdin && !stdin.destroyed && this.pid !== undefined ? stdin : null
  }

  tell(line: string): void {
    this.#line = line
    this.#child.stdin?.write(line)
  }

  /** Starts a replacement, then kills the current process. */
  replace(): void {
    if (!this.#isLeft) this.#begin()
  }

  leave(): void {
    this.#isLeft = true
    this.#next?.cancel()
  }

  /** Kills the process and resolves when it has exited. */
  stop(): Promise<void> {
    this.leave()
    this.#stopped ??= this.#gone
    this.#child.kill('SIGKILL')
    return this.#stopped
  }

  #start(): ChildProcess {
    const child = this.#spawn()
    this.#bornAt = this.#clock.now()
    // A write fails if the process has just died, which the exit handler deals with.
    child.stdin?.on('error', () => {})
    let text = ''
    child.stdout?.setEncoding('utf8').on('data', (piece: string) => {
      const lines = (text + piece).split('\n')
      text = lines.pop() ?? ''
      for (const line of lines) this.#events.said(line)
    })
    this.#gone = new Promise((resolve) => {
      const gone = () => {
        resolve()
        if (child === this.#child) this.#beginAgain()
      }
      child.once('exit', gone)
      // A process that failed to spawn emits no exit event.
      child.once('error', (error) => {
        if (child.pid !== undefined) return
        this.#events.failed(error)
        gone()
      })
    })
    return child
  }

  #beginAgain(): void {
    if (this.#isLeft) return
    const wasShort = this.#clock.now() - this.#bornAt < SHORT_LIFE_MS
    const pauseMs = wasShort ? this.#pauseMs : 0
    this.#pauseMs = wasShort ? Math.min(Math.max(2 * pauseMs, PAUSE_MS), LONGEST_PAUSE_MS) : 0
    this.#next?.cancel()
    this.#next = this.#clock.timer(pauseMs, () => this.#begin())
  }

  /** Starts a new process and kills the previous one, which would otherwise act on outdated orders. */
  #begin(): void {
    this.#next?.cancel()
    const old = this.#child
    try {
      this.#child = this.#start()
    } catch (error) {
      this.#events.failed(error as NodeJS.ErrnoException)
      return this.#beginAgain()
    }
    old.kill('SIGKILL')
    this.tell(this.#line)
    this.#events.replaced()
  }
}
