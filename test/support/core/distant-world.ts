/** Clients of one memory server at chosen round trips, in virtual time. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { virtualEnvironment } from '../../../lab/simulation/index.js'
import { createLeases, type LeaseEvent, type LeasesOptions, sleep } from '../../../src/index.js'
import { memoryServer } from '../../../src/stores/memory.js'
import { faultyStore } from '../../../src/verification/faults/index.js'

export const RTT = 60
export const times = <T>(length: number, each: (index: number) => T) => Array.from({ length }, (_, n) => each(n))

export function distantWorld(seed = 1) {
  const env = virtualEnvironment(seed)
  const server = memoryServer({ environment: env })
  const clients = []
  const connect = (rttMs = RTT, options: LeasesOptions = {}, wrap = (store) => store) => {
    const replies = faultyStore(server.connect(), { clock: env.clock })
    const requests = faultyStore(replies, { clock: env.clock })
    const store = faultyStore(requests, { clock: env.clock })
    if (rttMs > 0) {
      requests.delayRequests(rttMs / 2, 'acquire', 'release', 'renew', 'inspect')
      replies.delayReplies(rttMs / 2)
    }
    const events: LeaseEvent[] = []
    const warnings: string[] = []
    Object.defineProperty(store, 'traits', { value: { ...store.traits, scope: 'network' } })
    const leases = createLeases(wrap(store), {
      label: `client ${clients.length}`,
      observe: (event) => events.push(event),
      onWarning: ({ message }) => warnings.push(message),
      ...options,
      environment: env,
    })
    const client = Object.assign(leases, { store, events, warnings })
    clients.push(client)
    return client
  }
  return {
    env,
    connect,
    wait: (ms: number) => sleep(env.clock, ms),
    /** Returns the keys that the server has. */
    async stored() {
      const keys: string[] = []
      for await (const { key } of server.connect().list('default', '', { signal: new AbortController().signal }))
        keys.push(key)
      return keys
    },
    /** Resolves with the number of round trips that `work` takes. */
    async trips(work: () => Promise<unknown>) {
      const startedAt = env.clock.now()
      await work()
      return (env.clock.now() - startedAt) / RTT
    },
    async end() {
      for (const { store } of clients) store.heal()
      await env.runUntil(Promise.allSettled(clients.map((client) => client.close())))
      await env.advance(60_000)
      assert.equal(env.clock.pendingTimers, 0, 'timers were left behind')
    },
  }
}

/** Defines a test whose body runs while virtual time advances, and which must leave no timers behind. */
export function inDistantWorld(name: string, body: (world: ReturnType<typeof distantWorld>) => Promise<void>): void {
  test(name, async () => {
    const world = distantWorld()
    await world.env.runUntil(body(world), 600_000)
    await world.end()
  })
}
