/** The replicas of one distribution in virtual time, and a record of who works on which key. */
import { connect, Link, SimulatedServer, virtualEnvironment } from '../../../lab/simulation/index.js'
import { createLeases, type Lease, sleep } from '../../../src/index.js'
import { observedStore } from '../../../src/stores/observed.js'

export const range = (count: number, from = 0) => Array.from({ length: count }, (_, index) => `k${from + index}`)
export const sum = (values: readonly number[]) => values.reduce((total, value) => total + value, 0)

export const aborted = ({ signal }: Lease) =>
  new Promise<unknown>((resolve) => (signal.aborted ? resolve(undefined) : signal.addEventListener('abort', resolve)))

export type Replica = ReturnType<Fleet['join']>

export class Fleet {
  readonly root
  readonly server: SimulatedServer
  readonly replicas = []
  readonly warnings: { code: string; message: string }[] = []
  keys: string[]
  /** `calls` are the store calls other than renewals. */
  counts = { starts: 0, stops: 0, calls: 0, renewals: 0 }
  /** How often a key had two owners, or was released while its function ran. */
  overlaps = 0
  /** Returns the store of the next client. */
  open = (environment) =>
    connect(this.server, environment, new Link(environment.random, { delayMs: [0.5, 1.5], loss: 0, duplicates: 0 }))
  readonly #uses = new Map<string, Set<{ replica; lease: Lease }>>()
  #clients = 0

  constructor(keys: string[], seed: number | string = 1) {
    this.keys = keys
    this.root = virtualEnvironment(seed)
    this.server = new SimulatedServer('db', this.root.machine('db'), { memory: 'kept', silenceMs: 0 })
  }

  static async of(replicas: number, keys: number, options = {}): Promise<Fleet> {
    const fleet = new Fleet(range(keys))
    for (let count = 0; count < replicas; count++) {
      fleet.join(options)
      await fleet.run(1_000 / replicas)
    }
    await fleet.run(5_000)
    return fleet
  }

  client(options = {}) {
    const index = this.#clients++
    const environment = this.root.machine(`r${index}`)
    const count = ({ operation, method }) => this.counts[operation === 'renew' && !method ? 'renewals' : 'calls']++
    const store = observedStore(this.open(environment), count, { environment })
    const onWarning = (warning) => this.warnings.push(warning)
    const leases = createLeases(store, { environment, label: `r${index}`, onWarning, ...options })
    return { index, leases, clock: environment.clock, isDead: false }
  }

  /** `work` runs first, and the function then returns `stopMs` after its signal has aborted. */
  join({ list = () => this.keys, work = undefined, stopMs = 20, instance = {}, ...options } = {}) {
    const replica = this.client(instance)
    replica.leases.observe(({ type, outcome, key, fence }) => {
      if (type !== 'released' || outcome !== 'released') return
      for (const use of this.#uses.get(key.slice('t:'.length)) ?? [])
        if (use.replica === replica && use.lease.fence === fence) this.overlaps++
    })
    const handle = replica.leases.distribute('t', list, options, async (key, lease) => {
      if (this.#users(key).length > 0) this.overlaps++
      const use = { replica, lease }
      this.#uses.getOrInsert(key, new Set()).add(use)
      this.counts.starts++
      try {
        await work?.(key, lease, replica.clock)
        await aborted(lease)
        this.counts.stops++
        await sleep(replica.clock, stopMs)
      } finally {
        this.#uses.get(key).delete(use)
      }
    })
    this.replicas.push(replica)
    return Object.assign(replica, { handle })
  }

  leave(replica = this.replicas[0]): Promise<void> {
    this.replicas.splice(this.replicas.indexOf(replica), 1)
    return replica.leases.close({ drainMs: 15_000 }).catch(() => {})
  }

  kill(replica = this.replicas[0]): void {
    this.replicas.splice(this.replicas.indexOf(replica), 1)
    replica.isDead = true
    replica.clock.stop()
  }

  /** Replaces each replica in turn. The new one runs beside it for ten seconds. */
  async deploy(options = {}): Promise<void> {
    for (const old of [...this.replicas]) {
      this.join(options)
      await this.run(10_000)
      void this.leave(old)
      await this.run(3_000)
    }
  }

  #users(key: string) {
    return [...(this.#uses.get(key) ?? [])].filter(({ replica, lease }) => !replica.isDead && lease.held)
  }

  ownerOf(key: string) {
    return this.#users(key).find(({ lease }) => !lease.signal.aborted)?.replica
  }

  loads(keys = this.keys): number[] {
    const owned = Map.groupBy(keys, (key) => this.ownerOf(key))
    return this.replicas.map((replica) => owned.get(replica)?.length ?? 0)
  }

  get isEven(): boolean {
    const loads = this.loads()
    return sum(loads) === this.keys.length && Math.max(...loads) - Math.min(...loads) <= 1
  }

  get codes(): string[] {
    return this.warnings.map(({ code }) => code)
  }

  run(ms: number): Promise<void> {
    return this.root.advance(ms)
  }

  /** Returns what was counted during `act`. */
  async during(act: () => Promise<unknown>) {
    this.counts = { starts: 0, stops: 0, calls: 0, renewals: 0 }
    await act()
    return { ...this.counts }
  }

  /** Returns the keys that the store has as held. */
  async held(): Promise<string[]> {
    const { leases } = this.client()
    const holdings = await this.root.runUntil(Array.fromAsync(leases.list()).finally(() => leases.close()))
    return holdings.map(({ key }) => key)
  }
}
