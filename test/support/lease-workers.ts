/** Starts `lease-worker.ts` processes, optionally in separate namespaces, and collects their reports. */
import { type ChildProcess, spawn } from 'node:child_process'
import { once } from 'node:events'
import { createInterface } from 'node:readline'
import { fileURLToPath } from 'node:url'

const WORKER = fileURLToPath(new URL('./lease-worker.js', import.meta.url))

export interface WorkerReport {
  readonly event: 'started' | 'held' | 'lost' | 'refused' | 'now'
  /** The time on the worker's host clock. */
  readonly at: number
  readonly wall: number
  readonly fence?: string
  readonly reason?: string
  readonly held?: boolean
  readonly remainingMs?: number
  readonly clock?: string | null
}

export interface WorkerOptions {
  readonly path: string
  readonly ttlMs: number
  readonly lockDelayMs?: number
  readonly once?: boolean
  /** A command that runs the worker, such as `['unshare', '--pid', '--fork', '--mount-proc']`. */
  readonly through?: readonly string[]
  readonly env?: Readonly<Record<string, string>>
}

export class LeaseWorker {
  readonly process: ChildProcess
  readonly reports: WorkerReport[] = []
  stderr = ''
  #waiters: (() => void)[] = []
  #closed = false

  constructor({ path, ttlMs, lockDelayMs = 0, once: triesOnce = false, through = [], env = {} }: WorkerOptions) {
    const args = [WORKER, path, 'key', String(ttlMs), String(lockDelayMs), triesOnce ? 'once' : 'wait']
    const [command = '', ...rest] = [...through, process.execPath, ...args]
    this.process = spawn(command, rest, { stdio: ['pipe', 'pipe', 'pipe'], env: { ...process.env, ...env } })
    this.process.stderr?.setEncoding('utf8').on('data', (text: string) => {
      this.stderr += text
    })
    this.process.stdin?.on('error', () => {})
    if (!this.process.stdout) throw new Error('the worker has no stdout')
    this.process.on('close', () => {
      this.#closed = true
      this.#wake()
    })
    createInterface({ input: this.process.stdout }).on('line', (line) => {
      this.reports.push(JSON.parse(line) as WorkerReport)
      this.#wake()
    })
  }

  #wake(): void {
    for (const wake of this.#waiters.splice(0)) wake()
  }

  /** Waits for the first report of `event` at or after index `from`. Rejects if the worker exits without one. */
  async waitFor(event: WorkerReport['event'], from = 0): Promise<WorkerReport> {
    for (;;) {
      const found = this.reports.slice(from).find((reports) => reports.event === event)
      if (found) return found
      if (this.#closed) {
        throw new Error(`the worker exited before "${event}"; reports: ${JSON.stringify(this.reports)} ${this.stderr}`)
      }
      await new Promise<void>((resolve) => this.#waiters.push(resolve))
    }
  }

  /** Waits for the result of the acquisition: `held` or `refused`. */
  acquireResult(): Promise<WorkerReport> {
    return Promise.any([this.waitFor('held'), this.waitFor('refused')])
  }

  /** Requests the worker's current time and lease state. */
  async requestStatus(): Promise<WorkerReport> {
    const from = this.reports.length
    this.process.stdin?.write('?\n')
    return this.waitFor('now', from)
  }

  async kill(): Promise<void> {
    if (this.process.exitCode !== null || this.process.signalCode !== null) return
    this.process.kill('SIGKILL')
    await once(this.process, 'exit')
  }
}
