/** Worker processes and timestamped output for the demos. */
import { type ChildProcess, fork } from 'node:child_process'
import { once } from 'node:events'
import { mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { fileURLToPath } from 'node:url'

const started = performance.now()
export const log = (who: string, text: string): void =>
  console.log(`${((performance.now() - started) / 1000).toFixed(1).padStart(5)} s  ${who.padEnd(10)} ${text}`)

/** An event sent by a worker process. */
export interface WorkerMessage {
  readonly event: string
  readonly [field: string]: string | undefined
}

const workers: Worker[] = []

/** Runs `scene` with a temporary directory. The workers end first, because Windows cannot delete an open database. */
export async function withDirectory<T>(scene: (directory: string) => Promise<T>): Promise<T> {
  const directory = await mkdtemp(join(tmpdir(), 'holdfast-demo-'))
  try {
    return await scene(directory)
  } finally {
    await Promise.all(workers.splice(0).map((worker) => worker.kill()))
    await rm(directory, { recursive: true, force: true, maxRetries: 5 })
  }
}

/** A child process and the messages received from it. */
export class Worker {
  readonly #name: string
  readonly #child: ChildProcess
  readonly #closed: Promise<'closed'>
  readonly #messages: WorkerMessage[] = []

  /** `format` returns the line to print for a message, or `undefined` to print nothing. */
  constructor(
    file: string,
    name: string,
    args: readonly string[],
    format: (message: WorkerMessage) => string | undefined,
  ) {
    this.#name = name
    this.#child = fork(fileURLToPath(new URL(file, import.meta.url)), [name, ...args], {
      stdio: ['pipe', 'inherit', 'inherit', 'ipc'],
    })
    this.#closed = once(this.#child, 'close').then(() => 'closed')
    this.#child.on('message', (data) => {
      const message = data as WorkerMessage
      this.#messages.push(message)
      const line = format(message)
      if (line) log(name, line)
    })
    workers.push(this)
  }

  async waitFor(event: string): Promise<WorkerMessage> {
    for (let isClosed = false; ;) {
      const found = this.#messages.find((message) => message.event === event)
      if (found) return found
      if (isClosed) throw new Error(`${this.#name} exited before it reported "${event}"`)
      isClosed = (await Promise.race([once(this.#child, 'message'), this.#closed])) === 'closed'
    }
  }

  /** Makes a worker that is in `workUntilInterrupted()` block its event loop. */
  pause(): void {
    this.#child.send('pause')
  }

  resume(): void {
    this.#child.stdin?.write('\n')
  }

  async kill(): Promise<void> {
    this.#child.kill('SIGKILL')
    await this.#closed
  }
}
