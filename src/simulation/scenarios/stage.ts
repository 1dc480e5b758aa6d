/** What the scenarios share: servers, and processes that run the shipped core and quorum on them, step by step in simulated time. */

import type { LeaseEvent } from '../../core/events.js'
import type { Lease } from '../../core/lease.js'
import { createLeases, type Leases } from '../../core/leases.js'
import type { AcquireOptions, LeasesOptions } from '../../core/options.js'
import { LeaseError } from '../../errors.js'
import { sleep } from '../../runtime/environment.js'
import { quorumStore } from '../../stores/quorum.js'
import type { Moment } from '../history.js'
import { connect, Link, type Weather } from '../network.js'
import { type ServerOptions, SimulatedServer } from '../server.js'
import { TTL_MS } from '../setting.js'
import { type VirtualEnvironment, virtualEnvironment } from '../virtual-environment.js'
import type { Tampering } from './scenario.js'

export { TTL_MS }

/** Longer than a lease lasts by the slowest clock that is allowed for. */
const SILENCE_MS = TTL_MS * 1.01 + 50
const KEY = 'the key'
const WEATHER: Weather = { delayMs: [1, 1], loss: 0, duplicates: 0 }

export class Stage {
  readonly moments: Moment[] = []
  readonly tampering: Tampering
  readonly #root = virtualEnvironment('the debate')

  constructor(tampering: Tampering = {}) {
    this.tampering = tampering
  }

  /** New servers, numbered from 1. `rate`: how fast their clocks run. */
  servers(count: number, options: Partial<ServerOptions> & { readonly rate?: number } = {}): SimulatedServer[] {
    const { memory = 'kept', silenceMs = SILENCE_MS, rate = 1 } = options
    return Array.from({ length: count }, (_, i) => {
      const name = `server ${i + 1}`
      const silence = this.tampering.silenceMs ?? silenceMs
      return new SimulatedServer(name, this.#root.machine(name, { rate }), { memory, silenceMs: silence })
    })
  }

  /** A process on a machine of its own. Several servers are a quorum to it, a single one is its store. */
  process(name: string, servers: readonly SimulatedServer[], options: LeasesOptions = {}): Process {
    return new Process(this, name, this.#root.machine(name), servers, options)
  }

  get now(): number {
    return this.#root.scheduler.now
  }

  tell(who: string, what: string): void {
    this.moments.push({ at: this.now, who, what })
  }

  pass(ms: number): Promise<void> {
    return this.#root.advance(ms)
  }

  /** Time goes on until `work` is done. */
  until<T>(work: Promise<T>): Promise<T> {
    return this.#root.runUntil(work)
  }
}

export class Process {
  readonly name: string
  readonly environment: VirtualEnvironment
  readonly leases: Leases
  readonly #stage: Stage
  readonly #links: readonly Link[]
  /** Why it lost its last lease. */
  loss: string | null = null
  #told: string | null = null

  constructor(
    stage: Stage,
    name: string,
    environment: VirtualEnvironment,
    servers: readonly SimulatedServer[],
    options: LeasesOptions,
  ) {
    this.#stage = stage
    this.name = name
    this.environment = environment
    this.#links = servers.map((_, i) => new Link(environment.random.fork(`way to ${i}`), WEATHER))
    const { member = (store) => store, leases } = stage.tampering
    const stores = servers.map((server, i) => member(connect(server, environment, this.#links[i] as Link)))
    const [only] = stores
    const store = only && stores.length === 1 ? only : quorumStore(stores, { allowLocalMembers: true, environment })
    const observe = (event: LeaseEvent) => this.#heard(event)
    this.leases = createLeases(store, { ttlMs: TTL_MS, label: name, ...options, ...leases, environment, observe })
  }

  /** From now on its messages reach only the servers of these numbers. */
  reaches(...numbers: number[]): void {
    for (const [i, link] of this.#links.entries()) link.requestsCut = link.repliesCut = !numbers.includes(i + 1)
    this.#stage.tell(this.name, numbers.length > 0 ? `reaches only servers ${numbers.join(', ')}` : 'is cut off')
  }

  /** From now on each message, replies to earlier ones included, takes so long. */
  slow(ms: number): void {
    for (const link of this.#links) link.weather = { ...WEATHER, delayMs: [ms, ms] }
    this.#stage.tell(this.name, `messages take ${ms} ms from now on`)
  }

  /** Asks the members who they are and what time they have, as every process does first, and every ten seconds. */
  async looks(): Promise<void> {
    await this.#stage.until(this.leases.inspect(KEY))
  }

  /** Asks for the key, and waits for up to `waitMs`; `null`: it was refused, or there was no verdict. */
  asks(waitMs = 0, options: AcquireOptions = {}): Promise<Lease | null> {
    return this.leases.acquire(KEY, { ...options, waitMs }).catch((error) => {
      if (error instanceof LeaseError) return null
      throw error
    })
  }

  /** As `asks`, for when there must be a lease. */
  async gets(waitMs = 0, options: AcquireOptions = {}): Promise<Lease> {
    const lease = await this.#stage.until(this.asks(waitMs, options))
    if (!lease) throw new Error(`${this.name} did not get the key, without which this scenario shows nothing`)
    return lease
  }

  /** Is stopped at this very line; resolves when it runs again. */
  async paused(ms: number): Promise<void> {
    this.#stage.tell(this.name, `is paused for ${ms} ms`)
    this.environment.clock.pause(ms)
    await sleep(this.environment.clock, 0)
    this.#stage.tell(this.name, 'goes on')
  }

  #heard(event: LeaseEvent): void {
    if (event.type === 'lost') this.loss = event.reason
    const text = tell(event)
    // Who waits is refused again and again.
    if (text && text !== this.#told) this.#stage.tell(this.name, text)
    this.#told = text ?? this.#told
  }
}

function tell(event: LeaseEvent): string | null {
  switch (event.type) {
    case 'attempt':
      return event.outcome === 'granted' ? null : `does not get the key: ${event.why ?? event.outcome}`
    case 'acquired':
      return `gets the key, with fence ${event.fence}`
    case 'lost':
      return `loses the key: ${event.reason}`
    case 'released':
      return 'lets go'
    default:
      return null
  }
}
