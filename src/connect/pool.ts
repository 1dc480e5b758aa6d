/** What the connection pools of the table stores have in common. */
import type { Socket } from 'node:net'
import { systemEnvironment } from '../runtime/environment.js'
import * as check from '../util/validate.js'
import { finishWithin } from '../util/within.js'
import type { SqlParameters } from './sql-parameters.js'

const CLOSE_TIMEOUT_MS = 500

export function poolLimits({ maxConnections = 4, connectTimeoutMs = 10_000 }: SqlParameters) {
  check.positiveDuration('connectTimeoutMs', connectTimeoutMs, 600_000)
  return { maxConnections, connectTimeoutMs }
}

/** Tracks a pool's sockets, because the drivers wait forever to close a connection to an unresponsive server. */
export class PoolSockets {
  readonly #open = new Set<Socket>()

  add(socket: Socket): Socket {
    this.#open.add(socket)
    return socket.once('close', () => this.#open.delete(socket))
  }

  /** Waits briefly for the pool to end, then destroys the sockets that remain. */
  async close(ended: Promise<unknown>, reason?: Error): Promise<void> {
    await finishWithin(systemEnvironment().clock, CLOSE_TIMEOUT_MS, ended)
    for (const socket of this.#open) socket.destroy(reason)
  }
}
