import { type ChildProcess, spawn } from 'node:child_process'
import { once } from 'node:events'
import { createInterface } from 'node:readline'
import { fileURLToPath } from 'node:url'
import type { Job, WorkerEvent } from './worker.js'

export type { WorkerEvent } from './worker.js'

const SCRIPT = fileURLToPath(new URL('./worker.js', import.meta.url))

/** Starts `worker.ts` and collects its events. */
export class SessionWorker {
  readonly events: WorkerEvent[] = []
  readonly #process: ChildProcess
  readonly #ended: Promise<unknown>

  constructor(job: Partial<Job> & Pick<Job, 'config'>) {
    const whole: Job = {
      kind: 'postgres',
      key: 'k',
      ttlMs: 10_000,
      holdMs: 0,
      rounds: 1,
      warm: 0,
      options: { trustRestart: true },
      ...job,
    }

    this.#process = spawn(process.execPath, [SCRIPT, JSON.stringify(whole)], { stdio: ['pipe', 'pipe', 'inherit'] })
    this.#ended = once(this.#process, 'exit')
    if (this.#process.stdout)
      createInterface({ input: this.#process.stdout }).on('line', (line) =>
        this.events.push(JSON.parse(line) as WorkerEvent),
      )
  }

  async waitFor(event: WorkerEvent['event'], withinMs = 30_000): Promise<WorkerEvent> {
    const until = performance.now() + withinMs
    for (;;) {
      const found = this.events.find((each) => each.event === event)
      if (found) return found
      if (performance.now() > until || this.#process.exitCode !== null)
        throw new Error(`the worker did not report "${event}"; its events were ${JSON.stringify(this.events)}`)
      await new Promise((resolve) => setTimeout(resolve, 2))
    }
  }

  pause(): void {
    this.#process.kill('SIGSTOP')
  }

  resume(): void {
    this.#process.kill('SIGCONT')
  }

  /** Sends `SIGKILL` and waits for the process to exit. */
  async kill(): Promise<void> {
    this.#process.kill('SIGKILL')
    await this.#ended
  }

  get done(): Promise<unknown> {
    return this.#ended
  }
}
