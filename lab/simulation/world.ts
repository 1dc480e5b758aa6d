import { createLeases } from '../../src/leases.js'
import type { Store } from '../../src/store.js'
import { quorumStore } from '../../src/stores/quorum.js'
import { connect, Link, type Weather } from '../../src/verification/simulation/network.js'
import { SimulatedServer } from '../../src/verification/simulation/server.js'
import { type VirtualEnvironment, virtualEnvironment } from '../../src/verification/simulation/virtual-environment.js'
import { Client } from './client.js'
import { History, type Hold } from './history.js'
import { describeFault, type Incident, type What } from './incidents.js'
import { type Race, race, scatter } from './races.js'
import { Resource } from './resource.js'
import type { Schedule } from './schedule.js'
import { BURST_TUNING, KEY, KEYS } from './workloads.js'

const RELIABLE_NETWORK: Weather = { delayMs: [0.1, 1], loss: 0, duplicates: 0 }
const SLOW_NETWORK: Weather = { delayMs: [1, 400], loss: 0, duplicates: 0 }
/** The time limit for each phase that follows the end of the faults. */
const PHASE_LIMIT_MS = 30_000
/** The number that represents an injected fault in the fingerprint. */
const FAULT_CODE = 20
/** The client that starts after the faults. */
const LATE_CLIENT = 'Z'

/** The result of running a schedule, which is the input to the checks. */
export interface Outcome {
  readonly schedule: Schedule
  readonly history: History
  readonly resource: Resource
  /** How long a new client waited for the key after a majority recovered, or `null` if it never acquired it. */
  readonly waitedMs: number | null
  /** The highest acceptable `waitedMs`. */
  readonly mayWaitMs: number
  /** The results of simultaneous attempts on free keys. There are none if an assumption was broken. */
  readonly races?: readonly Race[]
  /** The leases and timers that remained after all clients had stopped and all TTLs had passed. */
  readonly left: readonly string[]
  /** The first undocumented error that the library threw, or `null`. */
  readonly crash: unknown
}

/**
 * Runs one schedule in a new simulation. If `recordTimeline` is true, `history.moments` lists the events.
 * @example
 * ```ts
 * import { play, scheduleOf } from 'holdfast/simulation'
 *
 * const { history } = await play(
 *   scheduleOf(7, { members: 3, memory: 'lost' }),
 *   true,
 * )
 * for (const { at, who, what } of history.moments) console.log(at, who, what)
 * ```
 */
export async function play(schedule: Schedule, recordTimeline = false): Promise<Outcome> {
  return new World(schedule, recordTimeline).play()
}

/**
 * Tells each waiter that it is queued, so that it keeps its owner token. The queue has no order, and a release notifies
 * every waiter. Safety must depend on neither.
 */
function withQueue(member: Store): Store {
  return {
    ...member,
    async acquire(claim, call) {
      const outcome = await member.acquire(claim, call)
      return outcome.kind === 'held' && claim.queue ? { ...outcome, queued: true } : outcome
    },
  }
}

class World {
  readonly #schedule: Schedule
  readonly #root: VirtualEnvironment
  readonly #servers: readonly SimulatedServer[]
  readonly #links = new Map<string, Link>()
  readonly #history: History
  readonly #resource: Resource
  readonly #clients: Client[] = []
  readonly #races: Race[] = []
  readonly #restartGraceMs: number
  #holds = 0
  #isHealed = false
  #crash: unknown = null

  constructor(schedule: Schedule, recordTimeline: boolean) {
    this.#schedule = schedule
    this.#root = virtualEnvironment(schedule.seed)
    this.#history = new History(recordTimeline)
    this.#resource = new Resource(this.#history)
    // The grace period covers the longest time that a lease can last at the maximum clock drift.
    this.#restartGraceMs = schedule.breaks === 'restart' ? 0 : schedule.ttlMs * 1.01 + 50
    this.#servers = schedule.servers.map(({ rate, offsetMs }, i) => {
      const name = `server ${i + 1}`
      const environment = this.#root.machine(name, { rate, wallMs: 1e12 + offsetMs })
      const server = new SimulatedServer(name, environment, {
        memory: schedule.memory,
        silenceMs: this.#restartGraceMs,
      })
      server.onTaken = (owner, force) => this.#onRevoked(server, owner, force)
      server.onUnknownGrant = (owner) => this.#history.grantedUnknown.add(owner)
      return server
    })
    for (const [index, profile] of schedule.clients.entries()) {
      const name = String.fromCharCode(65 + index)
      const environment = this.#root.machine(name, { rate: profile.rate })
      const store = this.#createQuorum(name, environment)
      const client = new Client(name, store, environment, schedule, profile, this.#history, this.#resource)
      client.watch((hold) => this.#onHold(hold, client))
      this.#clients.push(client)
    }
  }

  async play(): Promise<Outcome> {
    const { healsAt, incidents, ttlMs } = this.#schedule
    for (const incident of incidents)
      if (incident.onHold === undefined && !incident.isPermanent) this.#scheduleFault(incident.at, incident)
    const running = this.#clients.map((client) => client.run().catch((error) => this.#recordCrash(error)))
    await this.#root.advance(healsAt)
    this.#heal()
    // Killed clients must not run any more code.
    const alive = this.#clients.filter(({ isDead }) => !isDead)
    for (const client of alive) client.end()
    const late = this.#createLateClient()
    for (const incident of incidents) if (incident.isPermanent) this.#inject(incident)
    const mayWaitMs = ttlMs * 1.02 + this.#restartGraceMs + 100
    let waitedMs: number | null = null
    try {
      await this.#runPhase(Promise.all(running.filter((_, i) => !this.#clients[i]?.isDead)))
      waitedMs = await this.#runPhase(this.#measureRecovery(late))
      if (!this.#schedule.breaks) await this.#runRaces([...alive, late])
      this.#heal()
      await this.#runPhase(Promise.all([...alive, late].map((client) => client.close())))
    } catch (error) {
      this.#recordCrash(error)
    }
    await this.#root.advance(ttlMs * 1.1)
    const left = this.#findLeaks()
    return {
      schedule: this.#schedule,
      history: this.#history,
      resource: this.#resource,
      waitedMs,
      mayWaitMs,
      races: this.#races,
      left,
      crash: this.#crash,
    }
  }

  #runPhase<T>(work: Promise<T>): Promise<T> {
    return this.#root.runUntil(work, PHASE_LIMIT_MS)
  }

  /** Measures how long a new client waits for the key once all other clients have stopped. */
  async #measureRecovery(client: Client): Promise<number | null> {
    const startedAt = this.#now()
    let heldAt: number | null = null
    client.watch(() => {
      heldAt ??= this.#now()
      client.end()
    })
    const limit = this.#root.scheduler.at(startedAt + PHASE_LIMIT_MS / 2, () => client.end())
    await client.run()
    limit.cancel()
    return heldAt === null ? null : heldAt - startedAt
  }

  /** Races for one key with a healthy majority, and for another without. */
  async #runRaces(callers: readonly Client[]): Promise<void> {
    const { seed, healsAt, members } = this.#schedule
    await this.#root.advance(Math.max(healsAt + this.#restartGraceMs * 1.01 - this.#now(), 0))
    const random = this.#root.random.fork('races')
    scatter(this.#links.values(), random)
    for (const hasMajority of [true, false]) {
      if (!hasMajority) {
        const first = random.below(members)
        for (let i = 0; i < members / 2; i++) this.#fail(random.pick(['crash', 'hang'] as const), (first + i) % members)
      }
      const at = this.#now()
      // The key's name selects its arbiter.
      const results = await this.#runPhase(race(callers, `key ${seed}${hasMajority ? 'a' : 'b'}`, this.#history))
      this.#races.push({ at, hasMajority, results })
    }
  }

  #fail(kind: 'crash' | 'hang', server: number): void {
    this.#inject({ at: this.#now(), what: { kind, server, forMs: 0 }, isPermanent: true })
  }

  /** The client connects on first use, so it never reaches a server that has failed for good. */
  #createLateClient(): Client {
    const environment = this.#root.machine(LATE_CLIENT)
    const { workload, reentrant, ...schedule } = this.#schedule
    const profile = { rate: 1, releases: true, holdMs: 0, tries: false }
    const store = this.#createQuorum(LATE_CLIENT, environment)
    return new Client(LATE_CLIENT, store, environment, schedule, profile, this.#history, this.#resource)
  }

  #createQuorum(name: string, environment: VirtualEnvironment, weather = this.#schedule.weather): Store {
    const members = this.#servers.map((server, i) => {
      // The name seeds the generator, so changing it changes every fingerprint.
      const link = new Link(environment.random.fork(`way to ${i}`), this.#isHealed ? RELIABLE_NETWORK : weather)
      this.#links.set(`${name}${i}`, link)
      const member = connect(server, environment, link)
      return this.#schedule.hasQueues ? withQueue(member) : member
    })
    const quorum = quorumStore(members, { allowLocalMembers: true, allowFewer: true, environment })
    return this.#schedule.workload === 'burst' ? { ...quorum, tuning: BURST_TUNING } : quorum
  }

  #scheduleFault(time: number, incident: Incident): void {
    this.#root.scheduler.at(Math.max(time, this.#now()), () => this.#isHealed || this.#inject(incident))
  }

  #inject(incident: Incident, what: What = incident.what): void {
    const { isPermanent } = incident
    const { length } = this.#schedule.clients
    const nameOf = (client: number) =>
      isPermanent && client === length ? LATE_CLIENT : String.fromCharCode(65 + (client % length))
    const target = 'client' in what ? nameOf(what.client) : 'server' in what ? `server ${what.server + 1}` : 'operator'
    this.#history.note(this.#now(), target, FAULT_CODE, () => describeFault(what, isPermanent), incident)
    const client = 'client' in what ? this.#clients[what.client] : undefined
    const server = 'server' in what ? this.#servers[what.server] : undefined
    // The end of an earlier fault must not also end a permanent one.
    const later = (ms: number, run: () => void) =>
      isPermanent || this.#root.scheduler.at(this.#now() + ms, () => this.#isHealed || run())
    if (client?.isDead) return
    switch (what.kind) {
      case 'crash':
        server?.crash()
        if (this.#schedule.memory === 'lost' && !isPermanent) this.#history.dataLosses.push(this.#now())
        return void later(what.forMs, () => server?.restart())
      case 'hang':
        server?.hang()
        return void later(what.forMs, () => server?.wake())
      case 'cut': {
        const link = this.#links.get(`${target}${what.server}`)
        link?.cut(what.way, true)
        return void later(what.forMs, () => link?.cut(what.way, false))
      }
      case 'pause':
        return client?.environment.clock.pause(what.forMs)
      case 'sleep':
        return client?.environment.clock.suspend(what.forMs)
      case 'kill':
        return client?.kill()
      case 'try':
        return client?.wake()
      case 'revoke':
        return void this.#revoke(what.force).catch((error) => this.#recordCrash(error))
      case 'jump':
        return server?.environment.clock.jump(what.ms)
      case 'forget':
        return server?.forget()
    }
  }

  /** Revokes over a slow network, so that the holder can react to one server's revocation before the others have it. */
  async #revoke(force: boolean): Promise<void> {
    const environment = this.#root.machine('operator')
    const leases = createLeases(this.#createQuorum('operator', environment, SLOW_NETWORK), {
      environment,
      onWarning() {},
    })
    // The revocation may legitimately fail while faults are active.
    await leases.revoke(KEY, { force }).catch(() => null)
    await leases.close()
  }

  #onRevoked(server: SimulatedServer, owner: string, force: boolean): void {
    const { taken } = this.#history
    const revocation = taken.getOrInsertComputed(owner, () => ({ freedAt: Infinity, at: new Map() }))
    if (force) revocation.freedAt = Math.min(revocation.freedAt, this.#now())
    revocation.at.set(server.name, this.#now())
  }

  #onHold(hold: Hold, client: Client): void {
    const number = this.#holds++
    for (const incident of this.#schedule.incidents) {
      if (incident.onHold !== number) continue
      const { what, at } = incident
      // A client fault that is timed by a lease deadline targets the holder of that lease.
      const targeted =
        'client' in what && what.kind !== 'try' ? { ...what, client: this.#clients.indexOf(client) } : what
      this.#scheduleFault(hold.until + at, { ...incident, what: targeted })
    }
  }

  #heal(): void {
    this.#isHealed = true
    for (const link of this.#links.values()) {
      link.cut('both', false)
      link.weather = RELIABLE_NETWORK
    }
    for (const server of this.#servers) {
      server.restart()
      server.wake()
    }
  }

  #findLeaks(): string[] {
    const rows = this.#servers.flatMap(({ name, memory }) =>
      KEYS.some((key) => memory.truth({ namespace: 'default', name: key })) ? [`${name} still has the key`] : [],
    )
    const timers = this.#clients.flatMap(({ name, environment }) =>
      environment.clock.pendingTimers > 0 ? [`${name} has ${environment.clock.pendingTimers} timers left`] : [],
    )
    return [...rows, ...timers]
  }

  #recordCrash(error: unknown): void {
    this.#crash ??= error
  }

  #now(): number {
    return this.#root.scheduler.now
  }
}
