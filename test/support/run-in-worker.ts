/**
 * Work that makes promises by the million is done in a thread of its own: the test runner looks at every promise in its own, which makes it five times
 * as slow there. It takes only what the others leave of the processor: they may measure how soon something happens.
 */
import { readdirSync } from 'node:fs'
import { constants, setPriority } from 'node:os'
import { Worker } from 'node:worker_threads'

/**
 * This process, and those that it starts from now on, take only what the others leave of the processor. On Linux each thread has a priority of its own,
 * those that collect garbage too; new ones have that of the thread that makes them.
 */
export function lowerPriority(): void {
  const threads = process.platform === 'linux' ? readdirSync('/proc/self/task').map(Number) : [0]
  for (const thread of threads) {
    try {
      setPriority(thread, constants.priority.PRIORITY_LOW)
    } catch {
      // It has ended meanwhile.
    }
  }
}

/** Calls the function `name` that the module exports, and gives what it resolves with. Everything passed must be plain data. */
export function runInWorker<T>(module: URL, name: string, ...args: readonly unknown[]): Promise<T> {
  const code = `
    const { workerData: { module, name, args }, parentPort } = require('node:worker_threads')
    import(module).then((all) => all[name](...args)).then((value) => parentPort.postMessage(value))`
  lowerPriority()
  return new Promise((resolve, reject) => {
    const worker = new Worker(code, {
      eval: true,
      resourceLimits: { maxYoungGenerationSizeMb: 192 },
      workerData: { module: module.href, name, args },
    })
    worker.once('message', resolve)
    worker.once('error', reject)
    worker.once('exit', () => reject(new Error(`${name} ended without a result`)))
  })
}
