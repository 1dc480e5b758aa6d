/** The fixture for core tests: a memory server, a client with fault injection, and virtual time. */
import assert from 'node:assert/strict'
import test from 'node:test'
import { type VirtualEnvironment, virtualEnvironment } from '../../../lab/simulation/index.js'
import { createLeases, type LeaseEvent, type Leases, type LeasesOptions } from '../../../src/index.js'
import { type MemoryServer, memoryServer } from '../../../src/stores/memory.js'
import { type FaultyStore, faultyStore } from '../../../src/verification/faults/index.js'

export interface Fixture {
  readonly env: VirtualEnvironment
  readonly server: MemoryServer
  /** The instance under test, which uses `store`. */
  readonly leases: Leases
  readonly store: FaultyStore
  /** A competing instance whose connection has no faults. */
  readonly others: Leases
  /** The events that `leases` has emitted. */
  readonly events: LeaseEvent[]
  advance(ms: number): Promise<void>
  runUntil<T>(work: Promise<T>, limitMs?: number): Promise<T>
  /** Returns the owner token that the server has for the key, or `null` if there is none. */
  ownerOf(key: string): string | null
  /** Closes both instances and asserts that no timers remain. */
  end(): Promise<void>
}

/** Creates a fixture. The default TTL of 1 s gives a 333 ms heartbeat, a 166 ms call timeout and 988 ms of validity. */
export function fixture(options: LeasesOptions = {}, seed: string | number = 1, detachable = false): Fixture {
  const env = virtualEnvironment(seed)
  const server = memoryServer({ environment: env, detachable })
  const store = faultyStore(server.connect(), { clock: env.clock })
  const events: LeaseEvent[] = []
  const observe = (event: LeaseEvent) => void events.push(event)
  const leases = createLeases(store, { ttlMs: 1000, label: 'we', observe, ...options, environment: env })
  const others = createLeases(server.connect(), { ttlMs: 1000, ...options, label: 'others', environment: env })
  return {
    env,
    server,
    leases,
    store,
    others,
    events,
    advance: (ms) => env.advance(ms),
    runUntil: (work, limitMs) => env.runUntil(work, limitMs),
    ownerOf: (key) => server.truth({ namespace: options.namespace ?? 'default', name: key })?.owner ?? null,
    async end() {
      store.heal()
      await env.runUntil(Promise.allSettled([leases.close(), others.close()]))
      await env.advance(60_000)
      assert.equal(env.clock.pendingTimers, 0, 'timers were left behind')
    },
  }
}

/** Defines a test that gets a new fixture and must leave no timers behind. */
export function onFixture(name: string, body: (fixture: Fixture) => Promise<void>, options: LeasesOptions = {}): void {
  test(name, async () => {
    const here = fixture(options)
    await body(here)
    await here.end()
  })
}

/** Returns an object that tracks the state of a promise, for assertions after advancing virtual time. */
export function settling<T>(work: Promise<T>): {
  state: 'pending' | 'resolved' | 'rejected'
  value?: T
  error?: unknown
} {
  const seen: ReturnType<typeof settling<T>> = { state: 'pending' }
  work.then(
    (value) => Object.assign(seen, { state: 'resolved', value }),
    (error) => Object.assign(seen, { state: 'rejected', error }),
  )
  return seen
}
