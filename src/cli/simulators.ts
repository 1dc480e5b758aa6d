import { once } from 'node:events'
import { Worker } from 'node:worker_threads'
import type { Work } from './simulate/work.js'

/** The worker's entry point. */
const MAIN = new URL('./simulate-main.js', import.meta.url)

/** A worker thread that runs simulations. It handles one request at a time. */
export class Simulator {
  readonly #worker = new Worker(MAIN)

  async ask<Name extends keyof Work>(name: Name, ...args: Parameters<Work[Name]>): Promise<Result<Name>> {
    this.#worker.postMessage({ name, args })
    // `once` rejects if the worker emits an error.
    const [result] = await once(this.#worker, 'message')
    return result
  }

  close(): void {
    void this.#worker.terminate()
  }
}

type Result<Name extends keyof Work> = Awaited<ReturnType<Work[Name]>>

/** Starts `count` workers, runs `work`, and terminates the workers even if it fails. */
export async function withSimulators<T>(
  count: number,
  work: (first: Simulator, all: readonly Simulator[]) => Promise<T>,
): Promise<T> {
  const first = new Simulator()
  const all = [first, ...Array.from({ length: count - 1 }, () => new Simulator())]
  try {
    return await work(first, all)
  } finally {
    for (const each of all) each.close()
  }
}
