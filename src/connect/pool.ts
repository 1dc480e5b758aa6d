/** What the connection pools behind `locks=table` have in common. */
import type { Socket } from 'node:net'
import type { Timer } from '../runtime/clock.js'
import { sleep, systemEnvironment } from '../runtime/environment.js'
import * as check from '../util/validate.js'
import type { SqlParameters } from './sql-parameters.js'

/** A connection that leaves a query unanswered for this long is dropped, so that dead ones cannot fill the pool. */
export const STALL_TIMEOUT_MS = 15_000
const CLOSE_TIMEOUT_MS = 500

export function poolLimits({ maxConnections = 4, connectTimeoutMs = 10_000 }: SqlParameters) {
  check.positiveDuration('connectTimeoutMs', connectTimeoutMs, 600_000)
  return { maxConnections, connectTimeoutMs }
}

/** Tracks a pool's sockets, because the drivers wait forever to close a connection to an unresponsive server. */
export class PoolSockets {
  readonly #open = new Set<Socket>()
  readonly #stallTimers = new WeakMap<Socket, Timer>()

  add(socket: Socket): Socket {
    this.#open.add(socket)
    return socket.once('close', () => this.#open.delete(socket))
  }

  /** Keeps the process alive, and destroys the socket if it stops receiving data before it is idle again. */
  markBusy(socket: Socket): void {
    const { bytesRead } = socket.ref()
    const checkProgress = () => {
      if (socket.bytesRead === bytesRead) socket.destroy(new Error('the query timed out'))
      else if (!socket.destroyed) this.markBusy(socket)
    }
    this.#stallTimers.get(socket)?.cancel()
    this.#stallTimers.set(socket, systemEnvironment().clock.timer(STALL_TIMEOUT_MS, checkProgress, { afterIo: true }))
  }

  markIdle(socket: Socket): void {
    this.#stallTimers.get(socket)?.cancel()
    socket.unref()
  }

  /** Waits briefly for the pool to end, then destroys the sockets that remain. */
  async close(ended: Promise<unknown>): Promise<void> {
    const timer = new AbortController()
    const timeout = sleep(systemEnvironment().clock, CLOSE_TIMEOUT_MS, { keepAlive: true, signal: timer.signal })
    await Promise.race([ended.catch(() => {}), timeout])
    timer.abort()
    for (const socket of this.#open) socket.destroy()
  }
}
