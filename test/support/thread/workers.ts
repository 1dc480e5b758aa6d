/** Lets a test block its event loop, and crash the heartbeat threads of its process. Import it before connecting. */
import { syncBuiltinESMExports } from 'node:module'
import threads from 'node:worker_threads'

const CHANNEL = 'holdfast-test-crash'
const PRELUDE = `
  const channel = new BroadcastChannel('${CHANNEL}')
  channel.onmessage = ({ data }) => {
    if (data === 'memory') for (const arrays = []; ; ) arrays.push(new Array(10_000).fill(0.5))
    throw new Error('test crash')
  }`

/** The workers that are running. */
export const workers = new Set<threads.Worker>()

threads.Worker = class extends threads.Worker {
  constructor(file, options) {
    // Node.js aborts the whole process if one collection takes a worker more than 16 MB past its limit.
    const resourceLimits = { maxOldGenerationSizeMb: 64, maxYoungGenerationSizeMb: 6 }
    super(`${PRELUDE}; import(${JSON.stringify(file)})`, { ...options, eval: true, resourceLimits })
    workers.add(this.on('exit', () => workers.delete(this)))
  }
}
syncBuiltinESMExports()

export function crashWorkers(how: 'throw' | 'memory' = 'throw'): void {
  const channel = new threads.BroadcastChannel(CHANNEL)
  channel.postMessage(how)
  channel.close()
}

/** Blocks the event loop without using the processor. */
export const block = (ms: number): void => void Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, ms)

export function blockUntil(description: string, condition: () => boolean, timeoutMs = 30_000): void {
  for (const end = performance.now() + timeoutMs; !condition(); block(50))
    if (performance.now() > end) throw new Error(`timed out while blocked until: ${description}`)
}

/** The time on a clock that all processes share. */
export const hostMs = (): number => Number(process.hrtime.bigint() / 1_000n) / 1_000
