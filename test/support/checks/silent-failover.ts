/** In a silent failover, the old connections and the logins begun during the outage get no reply, ever. */
import { randomUUID } from 'node:crypto'
import { EventEmitter, once } from 'node:events'
import { setTimeout as sleep } from 'node:timers/promises'
import { WorkerProcess } from '../../../lab/torture/worker-process.js'
import type { TcpProxy } from '../../../src/verification/faults/index.js'
import { ROOT } from '../host/packaging.js'

/** Begins the outage, and returns the function that ends it. */
export function beginFailover(proxy: TcpProxy): () => void {
  proxy.hole()
  // The old server must not keep the locks of its sessions and transactions.
  proxy.halfOpen()
  return () => {
    proxy.silence()
    proxy.heal()
  }
}

export interface Trial {
  readonly urls: readonly string[]
  readonly outageMs: number
  readonly clients: number
  readonly roundTripMs: number
  /** Whether a table store gets a default pool of its driver instead of the URL. */
  readonly sharesPool?: boolean
  /** The directory of the package under test. */
  readonly root?: string
}

export interface Recovery {
  readonly isKept: boolean
  /** The time from the server's return to the next grant, or `Infinity` if none came within 40 s. */
  readonly grantMs: number
  /** The warnings and errors. */
  readonly messages: readonly string[]
}

/** Runs clients with default settings in a process whose connections all fail over, even those that it discovers. */
export async function silentFailover(trial: Trial): Promise<Recovery[]> {
  const events = new EventEmitter().on('error', () => {})
  const [ready, done] = [once(events, 'ready'), once(events, 'done')]
  done.catch(() => {})
  const worker = await WorkerProcess.start({
    index: 0,
    program: new URL('silent-failover-client.js', import.meta.url),
    args: [],
    config: { ...trial, root: trial.root ?? ROOT, namespace: randomUUID().slice(0, 8) },
    latencyMs: trial.roundTripMs,
    route: (destination) => destination,
    onEvent: (_worker, { type, results, error }) => events.emit(type, results ?? new Error(error)),
    onExit: (_worker, status) => events.emit('error', new Error(`the client ended with ${status}`)),
  })
  try {
    await ready
    await sleep(trial.outageMs, beginFailover(worker.proxy)).then((end) => end())
    worker.send({ type: 'back' })
    return (await done)[0]
  } finally {
    await Promise.all([worker.kill(0), worker.proxy.close()])
  }
}
