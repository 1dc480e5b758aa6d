/**
 * Small worlds, explored to the end: two processes on three servers run the shipped core and quorum, and what happens next is chosen in every
 * way there is. What random schedules miss for being rare cannot hide here; what needs many events can (`schedule.ts`).
 *
 * Two ways in which every process and every server saw the same in the same order are one (Mazurkiewicz traces), and are followed once.
 */

import type { Lease } from '../core/lease.js'
import { createLeases } from '../core/leases.js'
import { LeaseError } from '../errors.js'
import type { Store } from '../store.js'
import { quorumStore } from '../stores/quorum.js'
import { SimulatedServer } from './server.js'
import { TTL_MS } from './setting.js'
import { virtualEnvironment } from './virtual-environment.js'
import { withoutStacks } from './without-stacks.js'

export interface Scope {
  readonly processes: number
  readonly members: number
  /** How often each process asks for the key. */
  readonly rounds: number
  /** So many choices are free; afterwards the oldest message always comes first. */
  readonly depth: number
  /** How many things may go wrong in one way: a message is lost, a server restarts without its memory, or a TTL passes. */
  readonly mishaps: number
}

export interface Explored {
  readonly ways: number
  readonly states: number
  /** Leases that were granted in all. */
  readonly leases: number
  /** What was wrong first, with the choices that lead there. */
  readonly violation: {
    readonly message: string
    readonly choices: readonly number[]
    readonly steps: readonly string[]
  } | null
}

/** Plays every way within the scope, or until one is wrong, or `limit` ways. */
export function everyOrder(scope: Scope, limit = Number.POSITIVE_INFINITY): Promise<Explored> {
  return withoutStacks(() => explore(scope, limit))
}

async function explore(scope: Scope, limit: number): Promise<Explored> {
  const seen = new Set<string>()
  const open: number[][] = [[]]
  let ways = 0
  let leases = 0
  for (let choices = open.pop(); choices !== undefined && ways < limit; choices = open.pop()) {
    const way = new Way(scope, choices)
    const forks = await way.play(seen)
    open.push(...forks)
    ways++
    leases += way.leases
    if (way.violation !== null) {
      const violation = { message: way.violation, choices: way.choices, steps: way.steps }
      return { ways, states: seen.size, leases, violation }
    }
  }
  return { ways, states: seen.size, leases, violation: null }
}

const EVERYBODY = 'everybody'

/** A message on its way, or something else that may happen next. */
interface Step {
  readonly name: string
  /** Who sees it. */
  readonly at: string
  run(): void
}

interface Belief {
  readonly who: string
  readonly lease: Lease
  readonly askedAt: number
  readonly toldAt: number
  isOver: boolean
}

class Way {
  readonly choices: number[] = []
  readonly steps: string[] = []
  leases = 0
  violation: string | null = null
  readonly #scope: Scope
  readonly #given: readonly number[]
  readonly #world = virtualEnvironment('every order')
  readonly #servers: readonly SimulatedServer[]
  readonly #underWay: Step[] = []
  /** What each process and server has seen, in order. */
  readonly #saw = new Map<string, string>()
  readonly #beliefs: Belief[] = []
  #mishaps = 0
  /** Processes that have not met the servers yet: before that nothing is chosen. */
  #strangers: number

  constructor(scope: Scope, given: readonly number[]) {
    this.#scope = scope
    this.#given = given
    this.#strangers = scope.processes
    this.#servers = Array.from({ length: scope.members }, (_, i) => {
      const environment = this.#world.machine(`server ${i + 1}`)
      return new SimulatedServer(`server ${i + 1}`, environment, { memory: 'lost', silenceMs: TTL_MS * 1.05 })
    })
  }

  /** Gives the ways that fork off from this one and lead to something new. */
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
      const isChoice = this.#strangers === 0 && depth < this.#scope.depth
      const choice = isChoice ? (this.#given[depth] ?? 0) : 0
      if (isChoice && depth >= this.#given.length) {
        for (let other = 1; other < next.length; other++) {
          if (isNew(seen, this.#after(next[other] as Step))) forks.push([...this.choices, other])
        }
      }
      if (isChoice) this.choices.push(choice)
      this.#take(next[choice] as Step)
    }
    return forks
  }

  /** Messages first, the oldest before the others; then what may go wrong. */
  #next(): Step[] {
    if (this.#strangers > 0 || this.#underWay.length === 0 || this.#mishaps >= this.#scope.mishaps)
      return [...this.#underWay]
    const lost = this.#underWay.map(
      ({ name }, i): Step => ({ name: `lost: ${name}`, at: 'network', run: () => this.#underWay.splice(i, 1) }),
    )
    const restarts = this.#servers.map(
      (server): Step => ({
        name: 'restarts without its memory',
        at: server.name,
        run: () => {
          server.crash()
          server.restart()
        },
      }),
    )
    const passes: Step = { name: 'a TTL passes', at: EVERYBODY, run: () => void this.#world.scheduler.block(TTL_MS) }
    return [...this.#underWay, ...lost, ...restarts, passes]
  }

  #take(step: Step): void {
    const at = this.#underWay.indexOf(step)
    if (at >= 0) this.#underWay.splice(at, 1)
    else this.#mishaps++
    if (this.#strangers === 0) {
      this.steps.push(`${step.at}: ${step.name}`)
      see(this.#saw, step)
    }
    step.run()
  }

  #after(step: Step): string {
    const saw = new Map(this.#saw)
    see(saw, step)
    return [...saw].sort(([a], [b]) => (a < b ? -1 : 1)).join('\n')
  }

  async #process(name: string): Promise<void> {
    const environment = this.#world.machine(name)
    const members = this.#servers.map((server) => this.#connect(server, name))
    const leases = createLeases(quorumStore(members, { allowLocalMembers: true, environment }), {
      ttlMs: TTL_MS,
      environment,
    })
    // Everybody has met before anything is chosen.
    await leases.inspect('k').catch(() => null)
    this.#strangers--
    for (let round = 0; round < this.#scope.rounds; round++) {
      const askedAt = this.steps.length
      const lease = await leases.tryAcquire('k', { heartbeat: false }).catch((error) => {
        if (error instanceof LeaseError) return null
        throw error
      })
      if (!lease) continue
      const belief: Belief = { who: name, lease, askedAt, toldAt: this.steps.length, isOver: false }
      this.#judge(belief)
      // Others go on while it holds the key.
      await this.#message(name, 'has done its work')
      belief.isOver = true
      await lease.release()
    }
  }

  #judge(belief: Belief): void {
    this.leases++
    for (const other of this.#beliefs) {
      if (!other.isOver && other.lease.held) this.violation ??= `${belief.who} got the key while ${other.who} held it`
      const isLater = belief.askedAt >= other.toldAt
      if (belief.lease.fence === other.lease.fence || (isLater && belief.lease.fence < other.lease.fence))
        this.violation ??= `fence ${belief.lease.fence} of ${belief.who} after ${other.lease.fence} of ${other.who}`
    }
    this.#beliefs.push(belief)
  }

  #message(at: string, name: string): Promise<void> {
    return new Promise((resolve) => this.#underWay.push({ name, at, run: resolve }))
  }

  /** Requests and replies are messages that arrive when they are chosen. */
  #connect(server: SimulatedServer, client: string): Store {
    const never = { signal: new AbortController().signal }
    const ask = async <T>(what: string, execute: (store: Store) => Promise<T>): Promise<T> => {
      const { life } = server
      const sent = `${what} of ${client}`
      await this.#message(server.name, sent)
      if (server.life !== life) return new Promise(() => {})
      const answer = await execute(server.store)
      await this.#message(client, `${what} answered by ${server.name}`)
      return answer
    }
    return {
      name: server.name,
      traits: server.store.traits,
      acquire: (claim) => ask('acquire', (store) => store.acquire(claim, never)),
      renew: (held) => ask('renew', (store) => store.renew(held, never)),
      release: (ref) => ask('release', (store) => store.release(ref, never)),
      inspect: (key) => ask('inspect', (store) => store.inspect(key, never)),
      probe: () => ask('probe', (store) => store.probe(never)),
      async close() {},
    }
  }
}

/** What everybody sees divides all that they see otherwise into before and after. */
function see(saw: Map<string, string>, { at, name }: Step): void {
  for (const each of at === EVERYBODY ? saw.keys() : [at]) saw.set(each, `${saw.get(each) ?? ''}|${name}`)
}

function isNew(seen: Set<string>, state: string): boolean {
  if (seen.has(state)) return false
  seen.add(state)
  return true
}
