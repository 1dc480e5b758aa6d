import type { Store } from '../../store.js'
import { type MemoryServer, memoryServer } from '../../stores/memory.js'
import type { VirtualEnvironment } from './virtual-environment.js'

export interface ServerOptions {
  /** Whether leases and counters survive a restart. `kept` models a server that syncs to disk before each reply. */
  readonly memory: 'kept' | 'lost'
  /**
   * The restart grace period, on the server's clock: how long it grants nothing after a restart with data loss. To be
   * safe it must exceed the longest lease. 0 disables it.
   */
  readonly silenceMs: number
}

/** A simulated server backed by the memory store. It can crash, hang, and restart with or without its data. */
export class SimulatedServer {
  readonly name: string
  readonly environment: VirtualEnvironment
  readonly #options: ServerOptions
  #memory: MemoryServer
  #store: Store
  #readyAt = Number.NEGATIVE_INFINITY
  /** The incarnation number, incremented by each crash. Messages sent to an earlier incarnation are dropped. */
  life = 1
  isDown = false
  #hung: (() => void)[] | null = null
  readonly #holders = new Set<() => void>()
  /** Called when a lease is revoked on this server. */
  onTaken: ((owner: string, force: boolean) => void) | undefined
  /** Called when a duplicated acquire request results in a grant that the client does not know about. */
  onUnknownGrant: ((owner: string) => void) | undefined

  constructor(name: string, environment: VirtualEnvironment, options: ServerOptions) {
    this.name = name
    this.environment = environment
    this.#options = options
    this.#memory = this.#createMemory()
    this.#store = this.#wrap(this.#memory.connect())
  }

  /** The server's current data. */
  get memory(): MemoryServer {
    return this.#memory
  }

  /** The store that handles incoming requests. */
  get store(): Store {
    return this.#store
  }

  #wrap(store: Store): Store {
    return {
      ...store,
      name: this.name,
      acquire: async (claim, call) => {
        const retryAfterMs = this.#readyAt - this.environment.clock.now()
        if (retryAfterMs <= 0) return store.acquire(claim, call)
        return { kind: 'not-ready', why: 'in its restart grace period after losing its data', retryAfterMs }
      },
      revoke: async (key, mode, call) => {
        const owner = this.#memory.truth(key)?.owner
        if (owner) this.onTaken?.(owner, mode.force)
        for (const notify of this.#holders) notify()
        return store.revoke?.(key, mode, call) ?? Promise.reject()
      },
      // As on Redis, holders are notified of revocation but not of expiry.
      watch: async (ref, onHint, call) => {
        if (!('fence' in ref)) return store.watch?.(ref, onHint, call) ?? Promise.reject()
        const notify = () => queueMicrotask(onHint)
        this.#holders.add(notify)
        return { close: () => void this.#holders.delete(notify) }
      },
      probe: async (call) => ({
        ...(await store.probe(call)),
        id: this.name,
        incarnation: `${this.name} ${this.life}`,
      }),
    }
  }

  crash(): void {
    this.isDown = true
    this.life++
    this.#hung = null
    this.#holders.clear()
  }

  restart(): void {
    if (!this.isDown) return
    this.isDown = false
    if (this.#options.memory === 'kept') return
    this.forget()
    this.#readyAt = this.environment.clock.now() + this.#options.silenceMs
  }

  /** Discards all data without a restart or grace period, like a failover to an empty replica. */
  forget(): void {
    this.#memory = this.#createMemory()
    this.#store = this.#wrap(this.#memory.connect())
  }

  /** Queues incoming requests without processing them until `wake` is called. */
  hang(): void {
    this.#hung ??= []
  }

  wake(): void {
    const waiting = this.#hung ?? []
    this.#hung = null
    for (const serve of waiting) serve()
  }

  /** Processes a request, or queues it if the server is hung. */
  serve(request: () => void): void {
    if (this.#hung) this.#hung.push(request)
    else request()
  }

  #createMemory(): MemoryServer {
    return memoryServer({
      environment: this.environment,
      detachable: true,
      fencing: this.#options.memory === 'kept' ? 'durable' : 'volatile',
    })
  }
}
