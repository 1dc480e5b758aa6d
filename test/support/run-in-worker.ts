/**
 * Runs promise-heavy work in a worker thread. The test runner tracks every promise on the main thread, which makes such
 * work five times slower. The low priority protects timing-sensitive tests that run concurrently.
 */
import { readdirSync } from 'node:fs'
import { setPriority } from 'node:os'
import { Worker } from 'node:worker_threads'

/** Not the lowest priority, at which a busy machine would starve the work until the test times out. */
const NICENESS = 5

/**
 * Lowers the CPU priority of this process and its future children. On Linux, priority is set per thread, including
 * the garbage collector's, and new threads inherit it.
 */
export function lowerPriority(): void {
  const threads = process.platform === 'linux' ? readdirSync('/proc/self/task').map(Number) : [0]
  for (const thread of threads) {
    try {
      setPriority(thread, NICENESS)
    } catch {
      // The thread has already exited.
    }
  }
}

/** Calls the module's export `name` in a worker thread. The arguments and result must be structured-cloneable. */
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
