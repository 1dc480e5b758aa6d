/**
 * Relays the traffic of a deployment's servers, so that it can be cut or delayed without root. Each server announces
 * the port of a relay in place of its own. The harness itself uses the real ports, and always reaches every server.
 */
import { once } from 'node:events'
import { createServer, type Server as Listener, type Socket } from 'node:net'
import { systemEnvironment } from '../../../src/runtime/environment.js'
import type { FlowPolicy } from '../../../src/verification/faults/tcp-flow.js'
import { type Destination, Link } from '../../../src/verification/faults/tcp-link.js'
import { WORKERS } from '../history.js'
import { now } from '../time.js'
import { freePort } from './ports.js'
import { Senders } from './sender.js'

/** A server. Clients connect to `port`. */
export interface Peer {
  readonly port: number
  readonly pid: number
}

/** A server, or the index of a worker. */
export type Endpoint = Peer | number

/** Returns how long traffic takes in one direction. `Infinity` holds it back until the rule changes. */
export type Rule = (from: Endpoint, to: Endpoint) => number

export interface RelayOptions {
  /** The port to relay to. Default: the one for clients. */
  readonly port?: number
  /** The only sender that uses this relay. Otherwise, the sender of each connection is looked up. */
  readonly from?: Endpoint
  /** For a first message that contains the sender's real address: returns the port to put in its place. */
  readonly rewritePort?: () => number
  /** For a sender that would repeat a refused connection, but not one that is reset: how long to repeat it instead. */
  readonly retryMs?: number
}

export const UNDISTURBED: Rule = () => 0

const PASS: FlowPolicy = { kind: 'pass', delayMs: 0 }
const HANG: FlowPolicy = { kind: 'hang', delayMs: 0 }

export class Network {
  readonly #peers = new Set<Peer>()
  readonly #listeners: Listener[] = []
  readonly #links = new Set<Link>()
  /** The relay of each worker, by the real or announced port of a server. */
  readonly #workerRelays = new Map<number, readonly number[]>()
  #rule = UNDISTURBED
  readonly #senders = new Senders(this.#peers)

  /** Adds a server, and returns the port that it must announce. */
  async add(peer: Peer): Promise<number> {
    this.#peers.add(peer)
    const announced = await this.relay(peer)
    const relays = await Promise.all(Array.from({ length: WORKERS }, (_, from) => this.relay(peer, { from })))
    for (const port of [peer.port, announced]) this.#workerRelays.set(port, relays)
    return announced
  }

  /** Starts a further relay to a server, and returns its port. */
  async relay(to: Peer, options: RelayOptions = {}): Promise<number> {
    const { port = to.port, from, rewritePort, retryMs = 0 } = options
    const relayPort = await freePort()
    const listener = createServer({ allowHalfOpen: true }, (socket) => {
      const link = () => this.#link(socket, from, to, retryMs).route({ host: '127.0.0.1', port })
      if (rewritePort) rewriteGreeting(socket, rewritePort, link)
      else link()
    })
    this.#listeners.push(listener)
    await once(listener.listen(relayPort, '127.0.0.1').unref(), 'listening')
    return relayPort
  }

  /** Returns where a worker must connect to reach a server. */
  route(destination: Destination, worker: number): Destination {
    const port = 'port' in destination ? this.#workerRelays.get(destination.port)?.[worker] : undefined
    return port === undefined ? destination : { host: '127.0.0.1', port }
  }

  /** Applies to existing and new connections. Traffic that was held back is delivered, as TCP would retransmit it. */
  apply(rule: Rule): void {
    this.#rule = rule
    for (const link of [...this.#links]) link.applyPolicy()
  }

  close(): void {
    for (const listener of this.#listeners) listener.close()
    for (const link of [...this.#links]) link.reset()
  }

  /** While a rule applies, a connection is held back until its sender is known. */
  #link(socket: Socket, sender: Endpoint | undefined, server: Peer, retryMs: number): Link {
    let client = sender
    let retryUntil = now() + retryMs
    const policy = (from: Endpoint | undefined, to: Endpoint | undefined): FlowPolicy => {
      if (this.#rule === UNDISTURBED) return PASS
      const delayMs = from === undefined || to === undefined ? Infinity : this.#rule(from, to)
      return delayMs === Infinity ? HANG : { kind: 'pass', delayMs }
    }
    const link = new Link(socket, {
      clock: systemEnvironment().clock,
      requests: () => policy(client, server),
      replies: () => policy(server, client),
      keepsClients: () => now() < retryUntil,
      count() {
        retryUntil = 0
      },
      onReconnect() {},
      onClosed: (closed) => this.#links.delete(closed),
    })
    this.#links.add(link)
    if (client === undefined)
      this.#senders.find(socket, (peer) => {
        client = peer
        link.applyPolicy()
      })
    return link
  }
}

/** Every port has five digits, so the message keeps its length. */
function rewriteGreeting(socket: Socket, rewritePort: () => number, then: () => void): void {
  socket.on('error', () => {})
  socket.once('data', (greeting) => {
    const text = greeting.toString('latin1').replace(/(?<=127\.0\.0\.1:)\d{5}/, `${rewritePort()}`)
    socket.pause().unshift(Buffer.from(text, 'latin1'))
    then()
    socket.resume()
  })
}
