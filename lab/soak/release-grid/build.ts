import { type ChildProcess, fork } from 'node:child_process'
import { randomUUID } from 'node:crypto'
import { EventEmitter, once } from 'node:events'
import type { Cell } from './cells.js'
import type { Outcome } from './outcome.js'

/** A release or the checkout, with the process that runs its cells. */
export class Build {
  readonly name: string
  /** The errors that would have ended a program. */
  readonly uncaught: string[] = []
  readonly #worker: ChildProcess
  readonly #replies = new EventEmitter().setMaxListeners(0)

  constructor({ name, root }: { readonly name: string; readonly root: string }) {
    this.name = name
    this.#replies.on('uncaught', (stack) => this.uncaught.push(stack))
    this.#worker = fork(new URL('./worker.js', import.meta.url), [root], { execArgv: ['--no-deprecation'] })
      .on('message', ([id, reply]: [string, unknown]) => this.#replies.emit(id, reply))
      .on('exit', () => this.#replies.emit('error', new Error(`the worker of ${name} has ended`)))
  }

  /** `url` names a server on this machine. */
  play(cell: Cell, url: string): Promise<Outcome> {
    return this.#ask(cell, url)
  }

  /** The recent delay of the worker's event loop. */
  lagMs(): Promise<number> {
    return this.#ask()
  }

  end(): void {
    this.#worker.removeAllListeners('exit').kill('SIGKILL')
  }

  async #ask<T>(...request: unknown[]): Promise<T> {
    const id = randomUUID()
    this.#worker.send([id, ...request])
    return (await once(this.#replies, id))[0]
  }
}
