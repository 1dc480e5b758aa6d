/** The simulated servers of a plan, the links to them, and the faults of both. */

import {
  connect,
  Link,
  type Scheduler,
  type SeededRandom,
  SimulatedServer,
  type VirtualEnvironment,
  type Weather,
} from '../../../lab/simulation/index.js'
import { StoreError } from '../../../src/errors.js'
import type { Store } from '../../../src/store.js'
import { type CasBackend, type CasEntry, casStore } from '../../../src/stores/cas.js'
import { quorumStore } from '../../../src/stores/quorum.js'
import { unlessAborted } from '../../../src/util/cancellation.js'
import type { Fault, Plan } from './plan.js'

/** Half a second before a multiple of five seconds, at which every schedule is due. */
export const WALL_START_MS = 1e12 - 500
export const CAS_SKEW_MS = 50

/** Delivers messages in order, like one connection. On any other link, a release can overtake its acquire request. */
class OrderedLink extends Link {
  readonly #scheduler: Scheduler
  #lastArrival = 0

  constructor({ scheduler }: VirtualEnvironment, random: SeededRandom, weather: Weather) {
    super(random, weather)
    this.#scheduler = scheduler
  }

  override delay(): number {
    const { now } = this.#scheduler
    this.#lastArrival = Math.max(this.#lastArrival + 1e-6, now + (super.delay(false) as number))
    return this.#lastArrival - now
  }
}

export class Deployment {
  /** Longer than any lease that the plan can ask for, with its lock delay. */
  readonly longestLeaseMs: number
  readonly #plan: Plan
  readonly #root: VirtualEnvironment
  readonly #servers: SimulatedServer[]
  readonly #links: Link[][] = []
  readonly #entries = new Map<string, CasEntry<string>>()
  readonly #downForGood = new Set<SimulatedServer>()
  readonly #isolated = new Set<number>()

  constructor(plan: Plan, root: VirtualEnvironment) {
    this.#plan = plan
    this.#root = root
    this.longestLeaseMs = 2.7 * plan.ttlMs
    const memory = plan.faults.some(({ kind }) => kind === 'wipe') ? 'lost' : 'kept'
    this.#servers = Array.from({ length: plan.servers }, (_, index) => {
      const machine = root.machine(`server ${index}`, { wallMs: WALL_START_MS })
      return new SimulatedServer(`server ${index}`, machine, { memory, silenceMs: this.longestLeaseMs })
    })
  }

  /** Returns the store of the next client. */
  open(environment: VirtualEnvironment): Store {
    const weather = { delayMs: this.#plan.delayMs, loss: 0, duplicates: 0 }
    // The compare-and-swap engine expects no order.
    const isOrdered = this.#plan.faults.length === 0 && this.#plan.store !== 'cas'
    const links = this.#servers.map(({ name }) => {
      const random = environment.random.fork(name)
      return isOrdered ? new OrderedLink(environment, random, weather) : new Link(random, weather)
    })
    this.#links.push(links)
    if (this.#plan.store === 'cas')
      return casStore(this.#casBackend(environment, links[0]), { maxClockSkewMs: CAS_SKEW_MS, environment })
    const members = this.#servers.map((server, index): Store => {
      const store = connect(server, environment, links[index])
      const tuning = { ...store.tuning, handsOver: this.#plan.seed % 2 === 1 }
      return { ...store, tuning, traits: { ...store.traits, scope: 'network', expiry: 'server-clock' } }
    })
    return members.length === 1 ? members[0] : quorumStore(members, { environment })
  }

  /** Begins a fault of the servers or the network. */
  inject({ kind, forMs, client, way, servers: indexes }: Fault): void {
    const { scheduler } = this.#root
    const later = (heal: () => void) => void scheduler.at(scheduler.now + forMs, heal)
    const calm = { delayMs: this.#plan.delayMs, loss: 0, duplicates: 0 }
    if (kind === 'isolated') {
      this.#isolated.add(client)
      for (const link of this.#links[client]) link.cut(way, true)
      return
    }
    for (const index of indexes) {
      const [server, link] = [this.#servers[index], this.#links[client][index]]
      if (kind === 'minority-down') {
        this.#downForGood.add(server)
        if (way === 'both') server.crash()
        else server.hang()
      } else if (this.#downForGood.has(server)) continue
      else if (kind === 'crash' || kind === 'wipe' || kind === 'late-start') {
        server.crash()
        later(() => this.#downForGood.has(server) || server.restart())
      } else if (kind === 'hang') {
        server.hang()
        later(() => this.#downForGood.has(server) || server.wake())
      } else if (kind === 'cut') {
        link.cut(way, true)
        later(() => this.#isolated.has(client) || link.cut(way, false))
      } else {
        // A slow round trip takes about as long as the default call timeout, so replies cross retries.
        const slow = { delayMs: [this.#plan.ttlMs / 24, this.#plan.ttlMs / 8] as const }
        link.weather = { ...calm, ...(kind === 'slow' ? slow : { [kind]: 0.3 }) }
        later(() => {
          link.weather = calm
        })
      }
    }
  }

  #casBackend(client: VirtualEnvironment, link: Link): CasBackend<string> {
    const [server] = this.#servers
    const { scheduler } = client
    const send = (ms: number | null, message: () => void) => ms !== null && scheduler.at(scheduler.now + ms, message)
    const request = <T>(signal: AbortSignal, execute: () => T, onRepeat?: () => void) => {
      const response = new Promise<T>((resolve, reject) => {
        const reply = (settle: () => void) => send(link.delay(link.repliesCut), () => client.clock.arrive(settle))
        const arrive = () => {
          if (server.isDown) return reply(() => reject(new StoreError('the connection was reset', 'unknown')))
          server.serve(() => {
            const result = execute()
            reply(() => resolve(result))
          })
        }
        send(link.delay(link.requestsCut), arrive)
        const againMs = link.requestsCut ? null : link.again()
        if (againMs !== null) onRepeat?.()
        send(againMs, arrive)
      })
      return unlessAborted(response, signal)
    }
    const entries = this.#entries
    const now = () => Math.floor(server.environment.clock.wall())
    const id = ({ namespace, name }) => `${namespace}/${name}`
    return {
      name: 'cas',
      location: 'cas://simulated',
      clockResolutionMs: 1,
      read: (key, signal) => request(signal, () => ({ nowMs: now(), entry: entries.get(id(key)) })),
      write: (key, version, next, signal, report) => {
        const execute = () => {
          if (entries.get(id(key))?.version !== version) return false
          entries.set(id(key), { version: next.id, value: next.value })
          report?.written(next.id, now())
          return true
        }
        return request(signal, execute, report?.repeated)
      },
      list: (_namespace, signal) => request(signal, () => ({ nowMs: now(), entries: [...entries.values()] })),
    }
  }
}
