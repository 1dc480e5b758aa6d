import type { ChildProcess } from 'node:child_process'
import type { Clock, Timer } from '../../runtime/environment.js'

/** A process that exits sooner than this is presumed to be crashing, and is restarted with exponential backoff. */
const MIN_UPTIME_MS = 1_000
const MIN_BACKOFF_MS = 250
const MAX_BACKOFF_MS = 5_000

export interface HelperEvents {
  /** Returns the lines that bring a replacement up to date. */
  state(): string
  /** Called for each line that the process writes to stdout. */
  onLine(line: string): void
  /** Called after a replacement process has been started. */
  onReplaced(): void
  /** Called when the process exits with an error code of its own accord. It is restarted. */
  onCrash?(code: number): void
  /** Called when spawning fails. The spawn is retried. */
  onSpawnError(error: NodeJS.ErrnoException): void
}

/** A child process that is restarted whenever it exits. Each replacement receives the current state. */
export class HelperProcess {
  readonly #spawn: () => ChildProcess
  readonly #clock: Clock
  readonly #events: HelperEvents
  #child: ChildProcess
  #startedAt: number
  /** Replaced processes, which stay until a replacement has been sent the whole state. */
  readonly #retired: ChildProcess[] = []
  #backoffMs = 0
  #restartDisabled = false
  #restartTimer: Timer | undefined
  #stopped: Promise<void> | null = null
  /** Resolves when the current process exits. */
  #exited: Promise<void> = Promise.resolve()

  constructor(spawn: () => ChildProcess, clock: Clock, events: HelperEvents) {
    this.#spawn = spawn
    this.#clock = clock
    this.#events = events
    this.#startedAt = clock.now()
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

  /** Whether some lines are still in this process, and would be lost if it were killed. */
  get hasBacklog(): boolean {
    return (this.pipe?.writableLength ?? 0) > 0
  }

  send(lines: string): void {
    this.#child.stdin?.write(lines)
  }

  /** Starts a replacement, then kills the current process. Returns whether the replacement started. */
  replace(): boolean {
    const old = this.#child
    if (!this.#restartDisabled) this.#restart()
    return this.#child !== old
  }

  /** Kills the process and resolves when it has exited. */
  stop(): Promise<void> {
    this.#restartDisabled = true
    this.#restartTimer?.cancel()
    this.#killRetired()
    this.#stopped ??= this.#exited
    kill(this.#child)
    return this.#stopped
  }

  #start(): ChildProcess {
    const child = this.#spawn()
    this.#startedAt = this.#clock.now()
    // A write fails if the process has just died, which the exit handler deals with.
    child.stdin?.on('error', () => {})
    let text = ''
    child.stdout?.setEncoding('utf8').on('data', (chunk: string) => {
      const lines = (text + chunk).split('\n')
      text = lines.pop() ?? ''
      for (const line of lines) this.#events.onLine(line)
    })
    this.#exited = new Promise((resolve) => {
      const onExit = () => {
        resolve()
        if (child === this.#child) this.#scheduleRestart()
      }
      child.once('exit', (code) => {
        if (code && child === this.#child && !this.#restartDisabled) this.#events.onCrash?.(code)
        onExit()
      })
      // A process that failed to spawn emits no exit event.
      child.once('error', (error) => {
        if (child.pid !== undefined) return
        this.#events.onSpawnError(error)
        onExit()
      })
    })
    return child
  }

  #scheduleRestart(): void {
    if (this.#restartDisabled) return
    const exitedEarly = this.#clock.now() - this.#startedAt < MIN_UPTIME_MS
    const delayMs = exitedEarly ? this.#backoffMs : 0
    this.#backoffMs = exitedEarly ? Math.min(Math.max(2 * delayMs, MIN_BACKOFF_MS), MAX_BACKOFF_MS) : 0
    this.#restartTimer?.cancel()
    this.#restartTimer = this.#clock.timer(delayMs, () => this.#restart())
  }

  /** Starts a new process and kills the previous one, which would otherwise act on outdated orders. */
  #restart(): void {
    this.#restartTimer?.cancel()
    const [old, oldExited] = [this.#child, this.#exited]
    try {
      this.#child = this.#start()
    } catch (error) {
      this.#events.onSpawnError(error as NodeJS.ErrnoException)
      return this.#scheduleRestart()
    }
    const child = this.#child
    if (child.pid === undefined) {
      // The previous process may still be protecting commands.
      this.#child = old
      this.#exited = oldExited
      return this.#scheduleRestart()
    }
    this.#retired.push(old)
    child.stdin?.write(this.#events.state(), () => child === this.#child && this.#killRetired())
    if (!this.hasBacklog) this.#killRetired()
    this.#events.onReplaced()
  }

  #killRetired(): void {
    for (const child of this.#retired.splice(0)) kill(child)
  }
}

/** Until Node.js has reported that a spawn failed, `kill()` signals process 0, which is this process's whole group. */
function kill(child: ChildProcess): void {
  if (child.pid !== undefined) child.kill('SIGKILL')
}
