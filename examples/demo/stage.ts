/** Worker processes and timestamped output for the demos. */
import { type ChildProcess, fork } from 'node:child_process'
import { once } from 'node:events'
import { fileURLToPath } from 'node:url'

const started = performance.now()
export const log = (who: string, text: string): void =>
  console.log(`${((performance.now() - started) / 1000).toFixed(1).padStart(5)} s  ${who.padEnd(10)} ${text}`)

/** An event sent by a worker process. */
export interface WorkerMessage {
  readonly event: string
  readonly [field: string]: string | undefined
}

/** A child process and the messages received from it. */
export class Worker {
  readonly #child: ChildProcess
  readonly #messages: WorkerMessage[] = []

  /** `format` returns the line to print for a message, or `undefined` to print nothing. */
  constructor(
    file: string,
    name: string,
    args: readonly string[],
    format: (message: WorkerMessage) => string | undefined,
  ) {
    this.#child = fork(fileURLToPath(new URL(file, import.meta.url)), [name, ...args])
    this.#child.on('message', (data) => {
      const message = data as WorkerMessage
      this.#messages.push(message)
      const line = format(message)
      if (line) log(name, line)
    })
  }

  async waitFor(event: string): Promise<WorkerMessage> {
    for (;;) {
      const found = this.#messages.find((message) => message.event === event)
      if (found) return found
      await once(this.#child, 'message')
    }
  }

  /** Waits for the next occurrence of an event, ignoring earlier ones. */
  async next(event: string): Promise<void> {
    for (;;) {
      const [message] = (await once(this.#child, 'message')) as [WorkerMessage]
      if (message.event === event) return
    }
  }

  signal(signal: 'SIGKILL' | 'SIGSTOP'): void {
    this.#child.kill(signal)
  }

  /** Continues a stopped worker, and lets it finish its work. */
  resume(): void {
    this.#child.kill('SIGCONT')
    this.#child.send('resume')
  }

  async end(): Promise<void> {
    if (this.#child.exitCode === null && this.#child.signalCode === null) {
      this.#child.kill('SIGKILL')
      await once(this.#child, 'exit')
    }
  }
}
