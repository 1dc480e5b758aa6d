/** The relay between one cell's program and its server. It adds the cell's latency, and makes its fault. */
import { once } from 'node:events'
import { type AddressInfo, connect, createServer, type Socket } from 'node:net'
import { setTimeout as sleep } from 'node:timers/promises'
import { type Cell, outageMs } from './cells.js'

const HOST = '127.0.0.1'
/** A resolver waits this long for each lost packet. */
const RESOLVER_MS = 5_000
/** Node.js runs this many lookups at a time by default, and queues the others. */
export const LOOKUP_THREADS = 2

interface Link {
  readonly client: Socket
  upstream?: Socket
  ready?: Promise<unknown>
  /** Nothing crosses a dead link, not even its end. */
  isDead: boolean
}

export class Network {
  port = 0
  /** The most connections that the server had at once. */
  peak = 0
  /** How often the program has asked for its server's address. */
  lookups = 0
  readonly #cell: Cell
  readonly #serverPort: number
  readonly #server = createServer({ noDelay: true, allowHalfOpen: true })
  readonly #links: Link[] = []
  /** Both ends of a connection that reserves the port while the relay refuses others. */
  readonly #reservation: Socket[] = []
  readonly #queuedLookups: (() => void)[] = []
  #freeThreads: number
  #faultEndsAt = 0
  #losesNextLookup = false
  #reopening: NodeJS.Timeout | undefined

  constructor(cell: Cell, serverPort: number) {
    this.#cell = cell
    this.#serverPort = serverPort
    // The trade-offs of the table stores were measured without a queue.
    this.#freeThreads = cell.resolver === 'node' ? LOOKUP_THREADS : Number.POSITIVE_INFINITY
  }

  async open(): Promise<void> {
    await once(this.#server.listen(0, HOST), 'listening')
    this.port = (this.#server.address() as AddressInfo).port
    this.#reservation.push(connect(this.port, HOST), ...(await once(this.#server, 'connection')))
    this.#server.on('connection', (client) => this.#accept(client))
  }

  /** Most faults also end the open connections, and all of those but `silent` tell the client so. */
  beginFault(): void {
    const { fault } = this.#cell
    this.#faultEndsAt = performance.now() + outageMs(this.#cell)
    this.#losesNextLookup = fault === 'lost-lookup'
    if (!['none', 'frozen', 'lost-replies'].includes(fault)) this.#cut(fault === 'silent')
    if (fault === 'refused') this.#refuse()
  }

  /** Calls `answer` when a lookup that is requested now would end. */
  lookUp(answer: () => void): void {
    this.lookups++
    this.#queuedLookups.push(answer)
    this.#runNextLookup()
  }

  /** How many of the cell's lookups would occupy or await one of libuv's threads. */
  get lookupsInLibuv(): number {
    return this.#cell.resolver === 'node' ? LOOKUP_THREADS - this.#freeThreads + this.#queuedLookups.length : 0
  }

  #runNextLookup(): void {
    const answer = this.#freeThreads > 0 && this.#queuedLookups.shift()
    if (!answer) return
    this.#freeThreads--
    setTimeout(() => {
      this.#freeThreads++
      this.#runNextLookup()
      answer()
    }, this.#beginLookup())
  }

  /** Returns how long the lookup that begins now will take. */
  #beginLookup(): number {
    if (!this.#losesNextLookup) return this.#isDuring('slow-lookups') ? RESOLVER_MS : 0
    this.#losesNextLookup = false
    return 2 * RESOLVER_MS
  }

  close(): void {
    clearTimeout(this.#reopening)
    this.#server.close()
    this.#cut(false)
    for (const socket of this.#reservation) socket.destroy()
  }

  get #remainingMs(): number {
    return Math.max(this.#faultEndsAt - performance.now(), 0)
  }

  #isDuring(...faults: Cell['fault'][]): boolean {
    return faults.includes(this.#cell.fault) && this.#remainingMs > 0
  }

  #refuse(): void {
    this.#server.close()
    this.#reopening ??= setTimeout(() => this.#server.listen(this.port, HOST), this.#remainingMs + 5)
  }

  #accept(client: Socket): void {
    const { rtt, login } = this.#cell
    const link: Link = { client, isDead: this.#isDuring('silent', 'lost-logins', 'lost-then-refused') }
    if (this.#isDuring('lost-then-refused')) this.#refuse()
    link.ready = sleep(rtt + login + (this.#isDuring('slow-logins') ? outageMs(this.#cell) : 0)).then(() => {
      if (link.isDead) return
      link.upstream = connect({ host: HOST, port: this.#serverPort, noDelay: true })
      this.#forward(link, link.upstream, 'client')
      this.peak = Math.max(this.peak, this.#links.filter(({ upstream }) => upstream?.writable).length)
    })
    this.#links.push(link)
    this.#forward(link, client, 'upstream')
  }

  #forward(link: Link, from: Socket, to: 'client' | 'upstream'): void {
    const { rtt } = this.#cell
    let queue = link.ready
    const deliver = (act: (socket: Socket) => void) => {
      // No timer is shorter than a millisecond, so a nearby server gets its whole delay in one direction.
      const travel = (rtt > 1 || to === 'client') && sleep(rtt / 2)
      queue = Promise.all([queue, travel]).then(async () => {
        if (this.#isDuring('frozen')) await sleep(this.#remainingMs)
        const isLost = link.isDead || (to === 'client' && this.#isDuring('lost-replies'))
        if (!isLost) act(link[to] as Socket)
      })
    }
    from.on('data', (data) => deliver((socket) => socket.write(data)))
    for (const event of ['end', 'error']) from.on(event, () => deliver((socket) => socket.end()))
  }

  #cut(isSilent: boolean): void {
    for (const link of this.#links) {
      link.isDead = true
      link.upstream?.destroy()
      if (isSilent) continue
      if (link.client.writable) link.client.resetAndDestroy()
      else link.client.destroy()
    }
  }
}
