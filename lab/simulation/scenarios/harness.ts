/** The scenario harness: scripted servers and processes that run the production code in simulated time. */

import type { LeaseEvent } from '../../../src/core/events.js'
import type { Lease } from '../../../src/core/lease.js'
import type { AcquireOptions, LeasesOptions } from '../../../src/core/options.js'
import { LeaseError } from '../../../src/errors.js'
import { createLeases, type Leases } from '../../../src/leases.js'
import { sleep } from '../../../src/runtime/environment.js'
import { quorumStore } from '../../../src/stores/quorum.js'
import { connect, Link, type Weather } from '../../../src/verification/simulation/network.js'
import { type ServerOptions, SimulatedServer } from '../../../src/verification/simulation/server.js'
import {
  type VirtualEnvironment,
  virtualEnvironment,
} from '../../../src/verification/simulation/virtual-environment.js'
import type { Moment } from '../history.js'
import { TTL_MS } from '../setting.js'
import type { Tampering } from './scenario.js'

export { TTL_MS }

/** Exceeds the longest time that a lease can last at the maximum clock drift. */
const RESTART_GRACE_MS = TTL_MS * 1.01 + 50
const KEY = 'the key'
const NETWORK: Weather = { delayMs: [1, 1], loss: 0, duplicates: 0 }

export class Harness {
  readonly moments: Moment[] = []
  readonly tampering: Tampering
  readonly #root = virtualEnvironment('the debate')

  constructor(tampering: Tampering = {}) {
    this.tampering = tampering
  }

  /** Creates servers, numbered from 1. `rate` is the speed of their clocks. */
  servers(count: number, options: Partial<ServerOptions> & { readonly rate?: number } = {}): SimulatedServer[] {
    const { memory = 'kept', silenceMs = RESTART_GRACE_MS, rate = 1 } = options
    return Array.from({ length: count }, (_, i) => {
      const name = `server ${i + 1}`
      const graceMs = this.tampering.silenceMs ?? silenceMs
      return new SimulatedServer(name, this.#root.machine(name, { rate }), { memory, silenceMs: graceMs })
    })
  }

  /** Creates a process on its own machine. It uses a quorum store unless there is only one server. */
  process(name: string, servers: readonly SimulatedServer[], options: LeasesOptions = {}): Process {
    return new Process(this, name, this.#root.machine(name), servers, options)
  }

  get now(): number {
    return this.#root.scheduler.now
  }

  log(who: string, what: string): void {
    this.moments.push({ at: this.now, who, what })
  }

  advance(ms: number): Promise<void> {
    return this.#root.advance(ms)
  }

  /** Advances simulated time until `work` settles. */
  runUntil<T>(work: Promise<T>): Promise<T> {
    return this.#root.runUntil(work)
  }
}

export class Process {
  readonly name: string
  readonly environment: VirtualEnvironment
  readonly leases: Leases
  readonly #harness: Harness
  readonly #links: readonly Link[]
  /** The reason for the most recent lease loss. */
  loss: string | null = null
  #lastLogged: string | null = null

  constructor(
    harness: Harness,
    name: string,
    environment: VirtualEnvironment,
    servers: readonly SimulatedServer[],
    options: LeasesOptions,
  ) {
    this.#harness = harness
    this.name = name
    this.environment = environment
    this.#links = servers.map((_, i) => new Link(environment.random.fork(`way to ${i}`), NETWORK))
    const { member = (store) => store, leases } = harness.tampering
    const stores = servers.map((server, i) => member(connect(server, environment, this.#links[i] as Link)))
    const [only] = stores
    const store = only && stores.length === 1 ? only : quorumStore(stores, { allowLocalMembers: true, environment })
    const observe = (event: LeaseEvent) => this.#onEvent(event)
    this.leases = createLeases(store, {
      ttlMs: TTL_MS,
      label: name,
      onWarning() {},
      ...options,
      ...leases,
      environment,
      observe,
    })
  }

  /** Cuts the links to all servers except those with the given numbers. */
  connectOnly(...numbers: number[]): void {
    for (const [i, link] of this.#links.entries()) link.requestsCut = link.repliesCut = !numbers.includes(i + 1)
    this.#harness.log(this.name, numbers.length > 0 ? `reaches only servers ${numbers.join(', ')}` : 'is cut off')
  }

  /** Sets the delay of all future messages, including replies to requests that are already in flight. */
  setDelay(ms: number): void {
    for (const link of this.#links) link.weather = { ...NETWORK, delayMs: [ms, ms] }
    this.#harness.log(this.name, `messages take ${ms} ms from now on`)
  }

  /** Makes the store probe the members' identities and clocks, as it does on first use and every ten seconds. */
  async probe(): Promise<void> {
    await this.#harness.runUntil(this.leases.inspect(KEY))
  }

  /** Waits up to `waitMs` for the key. Resolves to `null` if it is held or the store is unavailable. */
  tryAcquire(waitMs = 0, options: AcquireOptions = {}): Promise<Lease | null> {
    return this.leases.acquire(KEY, { ...options, waitMs }).catch((error) => {
      if (error instanceof LeaseError) return null
      throw error
    })
  }

  /** Acquires the key, advancing simulated time as needed. Throws if that fails. */
  async acquire(waitMs = 0, options: AcquireOptions = {}): Promise<Lease> {
    const lease = await this.#harness.runUntil(this.tryAcquire(waitMs, options))
    if (!lease) throw new Error(`scenario setup failed: ${this.name} could not acquire the key`)
    return lease
  }

  /** Pauses the process immediately, and resolves when it resumes. */
  async pause(ms: number): Promise<void> {
    this.#harness.log(this.name, `is paused for ${ms} ms`)
    this.environment.clock.pause(ms)
    await sleep(this.environment.clock, 0)
    this.#harness.log(this.name, 'resumes')
  }

  #onEvent(event: LeaseEvent): void {
    if (event.type === 'lost') this.loss = event.reason
    const text = describeEvent(event)
    // Log a waiter's repeated failed attempts only once.
    if (text && text !== this.#lastLogged) this.#harness.log(this.name, text)
    this.#lastLogged = text ?? this.#lastLogged
  }
}

function describeEvent(event: LeaseEvent): string | null {
  switch (event.type) {
    case 'attempt':
      return event.outcome === 'granted' ? null : `cannot acquire the key: ${event.why ?? event.outcome}`
    case 'acquired':
      return `acquires the key with fence ${event.fence}`
    case 'lost':
      return `loses the key: ${event.reason}`
    case 'released':
      return 'releases the key'
    default:
      return null
  }
}
