import { once } from 'node:events'
import { Worker } from 'node:worker_threads'
import { executable } from '../../../src/runtime/executable.js'
import { SIMULATOR_PROGRAM } from '../programs.js'
import type { Tasks } from './tasks.js'

function startWorker(): Worker {
  const source = executable()?.read('simulate-main.js')
  return source === undefined ? new Worker(SIMULATOR_PROGRAM) : new Worker(source, { eval: true })
}

/** A worker thread that runs simulations. It handles one request at a time. */
export class Simulator {
  readonly #worker = startWorker()

  async run<Name extends keyof Tasks>(name: Name, ...args: Parameters<Tasks[Name]>): Promise<Result<Name>> {
    this.#worker.postMessage({ name, args })
    // `once` rejects if the worker emits an error.
    const [result] = await once(this.#worker, 'message')
    return result
  }

  close(): void {
    void this.#worker.terminate()
  }
}

type Result<Name extends keyof Tasks> = Awaited<ReturnType<Tasks[Name]>>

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
