/**
 * Explores every interleaving of a few processes and servers running the production core and quorum store. This finds
 * rare orderings that random schedules (`schedule.ts`) miss, but not bugs that need many events.
 *
 * Interleavings in which each process and server observes the same sequence of events are equivalent (Mazurkiewicz
 * traces) and are explored once.
 */

import type { Lease } from '../../src/core/lease.js'
import { LeaseError } from '../../src/errors.js'
import { createLeases } from '../../src/leases.js'
import type { Store } from '../../src/store.js'
import { quorumStore } from '../../src/stores/quorum.js'
import { SimulatedServer } from '../../src/verification/simulation/server.js'
import { virtualEnvironment } from '../../src/verification/simulation/virtual-environment.js'
import { TTL_MS } from './setting.js'
import { withoutStacks } from './without-stacks.js'

/** The bounds of an exhaustive search. */
export interface Scope {
  readonly processes: number
  readonly members: number
  /** The number of acquire attempts per process. */
  readonly rounds: number
  /** The number of events whose order is varied. Later messages are delivered oldest first. */
  readonly depth: number
  /** The maximum number of faults per run. A fault is a lost message, a restart with data loss, or a TTL passing. */
  readonly mishaps: number
}

/** The result of trying every order of events. */
export interface Explored {
  /** The number of interleavings run. */
  readonly ways: number
  readonly states: number
  /** The total number of leases granted. */
  readonly leases: number
  /** The first violation found, with the choices and events that reproduce it. */
  readonly violation: {
    readonly message: string
    readonly choices: readonly number[]
    readonly steps: readonly string[]
  } | null
}

/**
 * Runs every interleaving within `scope`. Stops at the first violation or after `limit` runs.
 * @example
 * ```ts
 * import { everyOrder } from 'holdfast/simulation'
 *
 * const { violation } = await everyOrder({
 *   processes: 2,
 *   members: 3,
 *   rounds: 1,
 *   depth: 4,
 *   mishaps: 0,
 * })
 * console.log(violation) // null
 * ```
 */
export function everyOrder(scope: Scope, limit = Number.POSITIVE_INFINITY): Promise<Explored> {
  return withoutStacks(() => explore(scope, limit))
}

async function explore(scope: Scope, limit: number): Promise<Explored> {
  const seen = new Set<string>()
  const open: number[][] = [[]]
  let ways = 0
  let leases = 0
  for (let choices = open.pop(); choices !== undefined && ways < limit; choices = open.pop()) {
    const run = new Interleaving(scope, choices)
    const forks = await run.play(seen)
    open.push(...forks)
    ways++
    leases += run.leases
    if (run.violation !== null) {
      const violation = { message: run.violation, choices: run.choices, steps: run.steps }
      return { ways, states: seen.size, leases, violation }
    }
  }
  return { ways, states: seen.size, leases, violation: null }
}

const ALL = 'all'

/** A possible next event: the delivery of a message, or a fault. */
interface Transition {
  readonly name: string
  /** The process or server that observes the event. */
  readonly at: string
  run(): void
}

interface Grant {
  readonly who: string
  readonly lease: Lease
  readonly requestedAt: number
  readonly grantedAt: number
  isReleased: boolean
}

class Interleaving {
  readonly choices: number[] = []
  readonly steps: string[] = []
  leases = 0
  violation: string | null = null
  readonly #scope: Scope
  readonly #prefix: readonly number[]
  readonly #world = virtualEnvironment('every order')
  readonly #servers: readonly SimulatedServer[]
  readonly #inFlight: Transition[] = []
  /** The sequence of events that each process and server has observed. */
  readonly #observed = new Map<string, string>()
  readonly #grants: Grant[] = []
  #faults = 0
  /** The number of processes that are still probing the servers. The order is not varied until it is 0. */
  #starting: number

  constructor(scope: Scope, prefix: readonly number[]) {
    this.#scope = scope
    this.#prefix = prefix
    this.#starting = scope.processes
    this.#servers = Array.from({ length: scope.members }, (_, i) => {
      const environment = this.#world.machine(`server ${i + 1}`)
      return new SimulatedServer(`server ${i + 1}`, environment, { memory: 'lost', silenceMs: TTL_MS * 1.05 })
    })
  }

  /** Runs this interleaving. Returns the choice sequences that branch from it into unexplored states. */
  async play(seen: Set<string>): Promise<number[][]> {
    const names = Array.from({ length: this.#scope.processes }, (_, i) => String.fromCharCode(65 + i))
    const forks: number[][] = []
    let running = names.length
    for (const name of names) void this.#process(name).then(() => running--)
    while (running > 0 && this.violation === null) {
      await this.#world.advance(0)
      const next = this.#next()
      if (next.length === 0) {
        await this.#world.advance(10)
        continue
      }
      const depth = this.choices.length
      const isChoice = this.#starting === 0 && depth < this.#scope.depth
      const choice = isChoice ? (this.#prefix[depth] ?? 0) : 0
      if (isChoice && depth >= this.#prefix.length) {
        for (let other = 1; other < next.length; other++) {
          if (isNew(seen, this.#stateAfter(next[other] as Transition))) forks.push([...this.choices, other])
        }
      }
      if (isChoice) this.choices.push(choice)
      this.#apply(next[choice] as Transition)
    }
    return forks
  }

  /** Lists the possible next events: messages, oldest first, and then faults. */
  #next(): Transition[] {
    if (this.#starting > 0 || this.#inFlight.length === 0 || this.#faults >= this.#scope.mishaps)
      return [...this.#inFlight]
    const lost = this.#inFlight.map(
      ({ name }, i): Transition => ({ name: `lost: ${name}`, at: 'network', run: () => this.#inFlight.splice(i, 1) }),
    )
    const restarts = this.#servers.map(
      (server): Transition => ({
        name: 'restarts with data loss',
        at: server.name,
        run: () => {
          server.crash()
          server.restart()
        },
      }),
    )
    const passes: Transition = { name: 'a TTL passes', at: ALL, run: () => void this.#world.scheduler.block(TTL_MS) }
    return [...this.#inFlight, ...lost, ...restarts, passes]
  }

  #apply(transition: Transition): void {
    const at = this.#inFlight.indexOf(transition)
    if (at >= 0) this.#inFlight.splice(at, 1)
    else this.#faults++
    if (this.#starting === 0) {
      this.steps.push(`${transition.at}: ${transition.name}`)
      observe(this.#observed, transition)
    }
    transition.run()
  }

  #stateAfter(transition: Transition): string {
    const observed = new Map(this.#observed)
    observe(observed, transition)
    return [...observed].sort(([a], [b]) => (a < b ? -1 : 1)).join('\n')
  }

  async #process(name: string): Promise<void> {
    const environment = this.#world.machine(name)
    const members = this.#servers.map((server) => this.#connect(server, name))
    const leases = createLeases(quorumStore(members, { allowLocalMembers: true, environment }), {
      ttlMs: TTL_MS,
      environment,
    })
    // Complete the initial probe first, so that it does not use up the search depth.
    await leases.inspect('k').catch(() => null)
    this.#starting--
    for (let round = 0; round < this.#scope.rounds; round++) {
      const requestedAt = this.steps.length
      const lease = await leases.tryAcquire('k', { heartbeat: false }).catch((error) => {
        if (error instanceof LeaseError) return null
        throw error
      })
      if (!lease) continue
      const grant: Grant = { who: name, lease, requestedAt, grantedAt: this.steps.length, isReleased: false }
      this.#checkGrant(grant)
      // Let other events happen while the key is held.
      await this.#message(name, 'finishes its work')
      grant.isReleased = true
      await lease.release()
    }
  }

  #checkGrant(grant: Grant): void {
    this.leases++
    for (const other of this.#grants) {
      if (!other.isReleased && other.lease.held)
        this.violation ??= `${grant.who} acquired the key while ${other.who} held it`
      const isLater = grant.requestedAt >= other.grantedAt
      if (grant.lease.fence === other.lease.fence || (isLater && grant.lease.fence < other.lease.fence))
        this.violation ??= `${grant.who} got fence ${grant.lease.fence} after ${other.who} got ${other.lease.fence}`
    }
    this.#grants.push(grant)
  }

  #message(at: string, name: string): Promise<void> {
    return new Promise((resolve) => this.#inFlight.push({ name, at, run: resolve }))
  }

  /** Returns a store whose requests and replies are delivered only when the search selects them. */
  #connect(server: SimulatedServer, client: string): Store {
    const never = { signal: new AbortController().signal }
    const request = async <T>(method: string, execute: (store: Store) => Promise<T>): Promise<T> => {
      const { life } = server
      const sent = `${method} from ${client}`
      await this.#message(server.name, sent)
      if (server.life !== life) return new Promise(() => {})
      const reply = await execute(server.store)
      await this.#message(client, `${method} reply from ${server.name}`)
      return reply
    }
    return {
      name: server.name,
      traits: server.store.traits,
      acquire: (claim) => request('acquire', (store) => store.acquire(claim, never)),
      renew: (held) => request('renew', (store) => store.renew(held, never)),
      release: (ref) => request('release', (store) => store.release(ref, never)),
      inspect: (key) => request('inspect', (store) => store.inspect(key, never)),
      probe: () => request('probe', (store) => store.probe(never)),
      async close() {},
    }
  }
}

/** Records an event. A global event goes into every sequence, because its order matters to every observer. */
function observe(observed: Map<string, string>, { at, name }: Transition): void {
  for (const each of at === ALL ? observed.keys() : [at]) observed.set(each, `${observed.get(each) ?? ''}|${name}`)
}

function isNew(seen: Set<string>, state: string): boolean {
  if (seen.has(state)) return false
  seen.add(state)
  return true
}
