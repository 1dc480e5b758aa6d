import { once } from 'node:events'
import { type AddressInfo, createServer } from 'node:net'
import { type Clock, type Environment, systemEnvironment } from '../../runtime/environment.js'
import type { AllowUndefined } from '../../util/allow-undefined.js'
import * as check from '../../util/validate.js'
import type { FlowPolicy } from './tcp-flow.js'
import { Link, type LinkContext, resetSocket } from './tcp-link.js'

/** The options of `tcpProxy()`. */
export interface TcpProxyOptions {
  /** The port of the target server. */
  readonly port: number
  /** The host of the target server. Default: `127.0.0.1`. */
  readonly host?: string
  /** Added to every round trip, half in each direction, on top of any fault. `heal()` keeps it. Default 0. */
  readonly latencyMs?: number
  /** Provides the clock used for delays. Default: the system environment. */
  readonly environment?: Environment
}

/** Totals since the proxy started. Bytes that are still buffered are not counted. */
export interface TcpProxyCounts {
  /** Client connections accepted, including refused ones. */
  readonly connections: number
  /** Connections reset because of `refuse()`. */
  readonly refused: number
  /** Attempts to reconnect to the server because of `keepClients()`. */
  readonly reconnections: number
  readonly requestBytes: number
  readonly replyBytes: number
  readonly lostRequestBytes: number
  readonly lostReplyBytes: number
}

/**
 * A TCP proxy that injects network faults in front of a real server.
 *
 * `hole`, `loseReplies`, `loseRequests`, `hang`, `delay` and `refuse` replace each other, and apply to existing and new
 * connections until `heal()`. Faults also affect FIN and RST, so during `hole()` neither side sees the other close. A
 * new connection is always accepted, and reaches the server once requests are forwarded.
 */
export interface TcpProxy {
  /** The port on 127.0.0.1 that clients connect to. */
  readonly port: number
  /** Drops all traffic in both directions. Connections stay open. */
  hole(): void
  /** Drops traffic from the server to the client. */
  loseReplies(): void
  /** Drops traffic from the client to the server. */
  loseRequests(): void
  /** Buffers all traffic until `heal()`, like a short outage that TCP retransmission recovers from. */
  hang(): void
  /** Delays traffic by `ms` in each direction, or by a separate time per direction. Order is preserved. */
  delay(ms: number | { readonly requests?: number | undefined; readonly replies?: number | undefined }): void
  /** Resets new connections immediately. Existing ones keep working. */
  refuse(): void
  /** Resets both sides of all existing connections and discards buffered data. New connections are unaffected. */
  cut(): void
  /** Closes the server side of all existing connections without notifying clients. New connections are unaffected. */
  halfOpen(): void
  /** Drops all traffic of existing connections for good, and closes neither side. New connections are unaffected. */
  silence(): void
  /**
   * Keeps a client connected when the server closes, and reconnects to the server until that succeeds. This imitates
   * proxies that hide a restart. Outstanding replies are lost, so the next reply belongs to the next request. `heal()`
   * does not reset this setting.
   */
  keepClients(keep?: boolean): void
  /**
   * Resumes normal forwarding. A connection that lost data stays dead in both directions, like a real half-open
   * connection. Delayed data still arrives at its scheduled time.
   */
  heal(): void
  readonly counts: TcpProxyCounts
  /** The number of open client connections. */
  readonly open: number
  /** Resets every connection and stops listening. Idempotent. */
  close(): Promise<void>
}

const MAX_LATENCY_MS = 3_600_000
const PASS: FlowPolicy = { kind: 'pass', delayMs: 0 }
const LOSE: FlowPolicy = { kind: 'lose', delayMs: 0 }
const HANG: FlowPolicy = { kind: 'hang', delayMs: 0 }

/**
 * Starts a fault-injecting proxy on a free port of 127.0.0.1. It keeps the process alive until it is closed. Use it
 * only in tests: its buffers are unbounded.
 * @example
 * ```ts
 * import { tcpProxy } from 'holdfast/faults'
 *
 * const proxy = await tcpProxy({ port: 6379 })
 * console.log(`connect to 127.0.0.1:${proxy.port}`)
 * proxy.delay(200)
 * await proxy.close()
 * ```
 */
export async function tcpProxy(options: AllowUndefined<TcpProxyOptions>): Promise<TcpProxy> {
  const { port, host = '127.0.0.1', latencyMs = 0, environment = systemEnvironment() } = options
  check.duration('latencyMs', latencyMs, MAX_LATENCY_MS)
  return routingProxy(environment.clock, (link) => link.route({ host, port }), latencyMs)
}

type OnLink = (link: Pick<Link, 'route'>, clientPort: number) => void

/** Starts a proxy whose connections can have different servers. `onLink` must route each one, now or later. */
export async function routingProxy(clock: Clock, onLink: OnLink, latencyMs: number): Promise<TcpProxy> {
  const links = new Set<Link>()
  const counts = {
    connections: 0,
    refused: 0,
    reconnections: 0,
    requestBytes: 0,
    replyBytes: 0,
    lostRequestBytes: 0,
    lostReplyBytes: 0,
  }
  let requests = PASS
  let replies = PASS
  let refusing = false
  let keepsClients = false

  const withLatency = ({ kind, delayMs }: FlowPolicy): FlowPolicy => ({ kind, delayMs: delayMs + latencyMs / 2 })
  const context: LinkContext = {
    clock,
    requests: () => withLatency(requests),
    replies: () => withLatency(replies),
    keepsClients: () => keepsClients,
    count: (what, n) => {
      counts[what] += n
    },
    onReconnect: () => counts.reconnections++,
    onClosed: (link) => links.delete(link),
  }

  const server = createServer({ allowHalfOpen: true }, (client) => {
    counts.connections++
    if (!refusing) {
      const link = new Link(client, context)
      links.add(link)
      return onLink(link, client.remotePort ?? 0)
    }
    counts.refused++
    client.on('error', () => {})
    resetSocket(client)
  })
  server.listen(0, '127.0.0.1')
  await once(server, 'listening')

  const setPolicy = (nextRequests: FlowPolicy, nextReplies: FlowPolicy, refuses = false, healed = false) => {
    requests = nextRequests
    replies = nextReplies
    refusing = refuses
    for (const link of [...links]) link.applyPolicy(healed)
  }
  const cut = () => {
    for (const link of [...links]) link.reset()
  }

  return {
    port: (server.address() as AddressInfo).port,
    hole: () => setPolicy(LOSE, LOSE),
    loseReplies: () => setPolicy(PASS, LOSE),
    loseRequests: () => setPolicy(LOSE, PASS),
    hang: () => setPolicy(HANG, HANG),
    delay(ms) {
      const each = typeof ms === 'number' ? { requests: ms, replies: ms } : ms
      setPolicy({ kind: 'pass', delayMs: each.requests ?? 0 }, { kind: 'pass', delayMs: each.replies ?? 0 })
    },
    refuse: () => setPolicy(PASS, PASS, true),
    cut,
    halfOpen() {
      for (const link of [...links]) link.halfOpen()
    },
    silence() {
      for (const link of links) link.silence()
    },
    keepClients(keep = true) {
      keepsClients = keep
    },
    heal: () => setPolicy(PASS, PASS, false, true),
    get counts() {
      return { ...counts }
    },
    get open() {
      return links.size
    },
    async close() {
      cut()
      if (!server.listening) return
      server.close()
      await once(server, 'close')
    },
  }
}
