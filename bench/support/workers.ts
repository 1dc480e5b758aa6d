import { type ChildProcess, fork } from 'node:child_process'
import { fileURLToPath } from 'node:url'
import type { Setup } from '../contestants/contestant.js'
import type { AnyId } from '../contestants/index.js'
import type { Jobs } from '../jobs/index.js'

export interface JobRequest {
  readonly number: number
  readonly job: keyof Jobs
  readonly params: unknown
}
export interface JobReply {
  readonly number: number
  readonly value?: unknown
  readonly error?: string
}

type Params<J extends keyof Jobs> = Parameters<Jobs[J]>[1]
type Result<J extends keyof Jobs> = Awaited<ReturnType<Jobs[J]>>

/** Runs a contestant in its own process, so that its garbage collection does not affect the others. */
export class Worker {
  readonly #process: ChildProcess
  readonly #open = new Map<number, { resolve(value: unknown): void; reject(error: Error): void }>()
  #lastNumber = 0

  constructor(id: AnyId, setup: Setup) {
    const file = fileURLToPath(new URL('worker.js', import.meta.url))
    this.#process = fork(file, [id, JSON.stringify(setup)], { execArgv: ['--expose-gc'] })
    this.#process.on('message', ({ number, value, error }: JobReply) => {
      const pending = this.#open.get(number)
      this.#open.delete(number)
      if (error === undefined) pending?.resolve(value)
      else pending?.reject(new Error(`${id}: ${error}`))
    })
    this.#process.on('exit', (code, signal) => {
      for (const { reject } of this.#open.values()) reject(new Error(`${id}: the worker exited with ${signal ?? code}`))
    })
  }

  get pid(): number {
    return this.#process.pid ?? 0
  }

  run<J extends keyof Jobs>(job: J, params: Params<J>): Promise<Result<J>> {
    const number = ++this.#lastNumber
    return new Promise((resolve, reject) => {
      this.#open.set(number, { resolve: (value) => resolve(value as Result<J>), reject })
      this.#process.send({ number, job, params } satisfies JobRequest)
    })
  }

  /** Kills the process and abandons its pending jobs. */
  async end(): Promise<void> {
    this.#open.clear()
    if (this.#process.exitCode !== null || this.#process.signalCode !== null) return
    const gone = new Promise((resolve) => this.#process.once('exit', resolve))
    this.#process.kill('SIGKILL')
    await gone
  }
}
