import { spawn } from 'node:child_process'
import { EventEmitter, once } from 'node:events'
import { createInterface } from 'node:readline'
import { fileURLToPath } from 'node:url'
import { inspect } from 'node:util'
import { decode } from '../sqlite/codec.js'

export interface ChildOptions {
  /** A command that runs Node.js, such as `['unshare', '--pid', '--fork', '--mount-proc']`. */
  readonly through?: readonly string[]
  readonly env?: Readonly<Record<string, string>>
  /** The Node.js program. Default: that of this process. */
  readonly node?: string
}

/** Runs a compiled module in a child process that prints one line of JSON for each event. */
export class JsonChild<Event> {
  readonly process
  readonly events: Event[] = []
  readonly #changes = new EventEmitter().setMaxListeners(0)
  #stderr = ''
  #isClosed = false

  constructor(module: URL, args: readonly string[], { through = [], env, node }: ChildOptions = {}) {
    const [command, ...rest] = [...through, node ?? process.execPath, fileURLToPath(module), ...args]
    this.process = spawn(command, rest, { env: { ...process.env, ...env } })
    this.process.stdin.on('error', () => {})
    this.process.stderr.on('data', (chunk) => {
      this.#stderr += chunk
    })
    createInterface({ input: this.process.stdout }).on('line', (line) => {
      this.events.push(decode(line))
      this.#changes.emit('change')
    })
    this.process.on('close', () => {
      this.#isClosed = true
      this.#changes.emit('change')
    })
  }

  /** Waits for the first event from index `from` that has this name or passes this test. Rejects if the child exits. */
  async waitFor(wanted: string | ((event: Event) => boolean), from = 0): Promise<Event> {
    const accept = typeof wanted === 'string' ? ({ event }) => event === wanted : wanted
    const signal = AbortSignal.timeout(120_000)
    for (;;) {
      const found = this.events.slice(from).find(accept)
      if (found) return found
      if (this.#isClosed || signal.aborted)
        throw new Error(`the child did not report ${wanted}: ${inspect(this.events.slice(-20))}\n${this.#stderr}`)
      await once(this.#changes, 'change', { signal }).catch(() => {})
    }
  }

  pause = () => void this.process.kill('SIGSTOP')
  resume = () => void this.process.kill('SIGCONT')

  /** Sends a signal. For SIGKILL, also waits until the child and its descendants have closed their output. */
  async kill(signal: NodeJS.Signals = 'SIGKILL'): Promise<void> {
    if (this.process.kill(signal) && signal === 'SIGKILL') await once(this.process, 'close')
  }
}
