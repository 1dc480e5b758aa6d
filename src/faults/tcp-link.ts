import { connect, type Socket } from 'node:net'
import type { Clock } from '../runtime/environment.js'
import { Flow, type Sink, type Weather } from './tcp-flow.js'

/** Gives a link access to the current state of its proxy. */
export interface LinkSurroundings {
  readonly clock: Clock
  readonly target: { readonly host: string; readonly port: number }
  readonly requests: () => Weather
  readonly replies: () => Weather
  readonly keepsClients: () => boolean
  readonly count: (what: 'requestBytes' | 'replyBytes' | 'lostRequestBytes' | 'lostReplyBytes', n: number) => void
  readonly reconnected: () => void
  /** Called when both sockets have closed. */
  readonly gone: (link: Link) => void
}

const LOST: Weather = { kind: 'lose', delayMs: 0 }
/** Delay between attempts to reconnect to the server under `keepClients`. */
const AGAIN_MS = 20

/** A client connection paired with its upstream connection to the server. */
export class Link {
  readonly #client: Socket
  readonly #around: LinkSurroundings
  readonly #requests: Flow
  readonly #replies: Flow
  #server: Socket | undefined
  #serverReady = false
  /** Whether all traffic is dropped in both directions, without notifying either side. */
  #dead = false
  #closed = false

  constructor(client: Socket, around: LinkSurroundings) {
    this.#client = client
    this.#around = around
    const { clock, count } = around
    this.#requests = new Flow(
      clock,
      () => (this.#dead ? LOST : around.requests()),
      () => (this.#serverReady ? sinkOf(this.#server) : null),
      (what, n) => count(what === 'passed' ? 'requestBytes' : 'lostRequestBytes', n),
    )
    this.#replies = new Flow(
      clock,
      () => (this.#dead ? LOST : around.replies()),
      () => sinkOf(client),
      (what, n) => count(what === 'passed' ? 'replyBytes' : 'lostReplyBytes', n),
    )
    client.setNoDelay(true)
    client.on('data', (bytes) => this.#requests.push(bytes))
    client.on('end', () => this.#requests.push('end'))
    client.on('error', () => this.#requests.push('reset'))
    client.on('close', () => this.#lookIfGone())
    this.changed()
  }

  /** Applies the proxy's current policy. A link that has dropped data stays dead after healing. */
  changed(healed = false): void {
    if (healed && (this.#requests.spoiled || this.#replies.spoiled)) this.#dead = true
    if (!this.#server && !this.#dead && this.#around.requests().kind === 'pass') this.#connect()
    this.#requests.pump()
    this.#replies.pump()
  }

  /** Closes the server side without notifying the client. */
  halfOpen(): void {
    this.#dead = true
    this.#serverReady = false
    this.#server?.destroy()
  }

  reset(): void {
    this.#closed = true
    this.#requests.stop()
    this.#replies.stop()
    resetSocket(this.#client)
    if (this.#server) resetSocket(this.#server)
    this.#lookIfGone()
  }

  #connect(): void {
    const server = connect({ ...this.#around.target, allowHalfOpen: true, noDelay: true })
    this.#server = server
    let ended = false
    const isCurrent = () => this.#server === server && !this.#closed
    const over = (how: 'end' | 'reset') => {
      if (ended || !isCurrent()) return
      ended = true
      if (this.#around.keepsClients() && !this.#client.destroyed && !this.#dead) this.#connectAgain()
      else this.#replies.push(how)
    }
    server.on('connect', () => {
      if (!isCurrent()) return
      this.#serverReady = true
      this.#requests.pump()
    })
    server.on('data', (bytes) => isCurrent() && this.#replies.push(bytes))
    server.on('end', () => over('end'))
    server.on('error', () => over('reset'))
    server.on('close', () => {
      if (isCurrent()) this.#serverReady = false
      over('reset')
      this.#lookIfGone()
    })
  }

  #connectAgain(): void {
    this.#serverReady = false
    this.#server?.destroy()
    this.#around.clock.timer(
      AGAIN_MS,
      () => {
        if (this.#closed || this.#client.destroyed) return
        this.#around.reconnected()
        this.#connect()
      },
      { keepAlive: true },
    )
  }

  #lookIfGone(): void {
    // A buffered request must still be delivered after its client has disconnected.
    const nothingToCome = this.#server ? this.#server.destroyed : this.#requests.empty
    if (this.#client.destroyed && nothingToCome) this.#around.gone(this)
  }
}

/**
 * Closes a socket, with an RST if possible. Node.js 20 never closes a socket that is reset after `end()`, and then
 * spins at process exit.
 */
export function resetSocket(socket: Socket): void {
  if (socket.destroyed) return
  if (socket.writableEnded || socket.connecting) socket.destroy()
  else socket.resetAndDestroy()
}

/** Wraps a socket as a sink. Returns `null` if there is no socket. */
function sinkOf(socket: Socket | undefined): Sink {
  if (!socket) return null
  // Drop data for a closed socket, as the operating system would.
  const open = () => !socket.destroyed && !socket.writableEnded
  return {
    write: (bytes) => void (open() && socket.write(bytes)),
    end: () => void (open() && socket.end()),
    reset: () => resetSocket(socket),
  }
}
