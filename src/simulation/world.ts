import { createLeases } from '../core/leases.js'
import type { Store } from '../store.js'
import { quorumStore } from '../stores/quorum.js'
import { Client, KEY } from './client.js'
import { History, type Hold } from './history.js'
import { type Incident, tell, type What } from './incidents.js'
import { connect, Link, type Weather } from './network.js'
import { Resource } from './resource.js'
import type { Schedule } from './schedule.js'
import { SimulatedServer } from './server.js'
import { type VirtualEnvironment, virtualEnvironment } from './virtual-environment.js'

const CALM: Weather = { delayMs: [0.1, 1], loss: 0, duplicates: 0 }
const FAR: Weather = { delayMs: [1, 400], loss: 0, duplicates: 0 }
/** What is left to do after the healing must be done within this. */
const ENDS_WITHIN_MS = 30_000
const NAME = { namespace: 'default', name: KEY }

/** What a schedule came to, for the checkers. */
export interface Outcome {
  readonly schedule: Schedule
  readonly history: History
  readonly resource: Resource
  /** How long the first one after the healing waited for the key, and how long it may have taken; `null`: it never got it. */
  readonly waitedMs: number | null
  readonly mayWaitMs: number
  /** What was still there when everybody had gone and every TTL had passed. */
  readonly left: readonly string[]
  /** Something that the library does not document came out of it. */
  readonly crash: unknown
}

/** One schedule, in a world of its own. `tells`: keeps what happened as text. */
export async function play(schedule: Schedule, tells = false): Promise<Outcome> {
  return new World(schedule, tells).play()
}

class World {
  readonly #schedule: Schedule
  readonly #root: VirtualEnvironment
  readonly #servers: readonly SimulatedServer[]
  readonly #links = new Map<string, Link>()
  readonly #history: History
  readonly #resource: Resource
  readonly #clients: Client[] = []
  readonly #silenceMs: number
  #holds = 0
  #isHealed = false
  #crash: unknown = null

  constructor(schedule: Schedule, tells: boolean) {
    this.#schedule = schedule
    this.#root = virtualEnvironment(schedule.seed)
    this.#history = new History(tells)
    this.#resource = new Resource(this.#history)
    // As long as a lease can last by the slowest clock that is allowed for.
    this.#silenceMs = schedule.breaks === 'restart' ? 0 : schedule.ttlMs * 1.01 + 50
    this.#servers = schedule.servers.map(({ rate, offsetMs }, i) => {
      const name = `server ${i + 1}`
      const environment = this.#root.machine(name, { rate, wallMs: 1e12 + offsetMs })
      const server = new SimulatedServer(name, environment, { memory: schedule.memory, silenceMs: this.#silenceMs })
      server.onTaken = (owner, force) => this.#onTaken(server, owner, force)
      server.onUnknownGrant = (owner) => this.#history.grantedUnknown.add(owner)
      return server
    })
    for (const [index, habits] of schedule.clients.entries()) {
      const name = String.fromCharCode(65 + index)
      const environment = this.#root.machine(name, { rate: habits.rate })
      const store = this.#quorum(name, environment)
      const client = new Client(name, store, environment, schedule, habits, this.#history, this.#resource)
      client.watch(
        (hold) => this.#onHold(hold, client),
        (reason) => this.#onLoss(client, reason),
      )
      this.#clients.push(client)
    }
  }

  async play(): Promise<Outcome> {
    const { healsAt, incidents, ttlMs } = this.#schedule
    for (const incident of incidents) if (incident.onHold === undefined) this.#at(incident.at, incident)
    const running = this.#clients.map((client) => client.run().catch((error) => this.#failed(error)))
    await this.#root.advance(healsAt)
    this.#heal()
    const mayWaitMs = ttlMs * 1.02 + this.#silenceMs + 100
    let waitedMs: number | null = null
    try {
      const alive = this.#clients.flatMap((client, i) => (client.isDead ? [] : [running[i]]))
      await this.#root.runUntil(Promise.all(alive), ENDS_WITHIN_MS)
      waitedMs = await this.#root.runUntil(this.#last(), ENDS_WITHIN_MS)
    } catch (error) {
      this.#failed(error)
    }
    await this.#root.advance(ttlMs * 1.1)
    const left = this.#left()
    return {
      schedule: this.#schedule,
      history: this.#history,
      resource: this.#resource,
      waitedMs,
      mayWaitMs,
      left,
      crash: this.#crash,
    }
  }

  /** When everybody has gone, the key is soon had by whoever comes. */
  async #last(): Promise<number> {
    const { schedule, environment, store } = this.#newcomer()
    const habits = { rate: 1, releases: true, holdMs: 0, tries: false }
    const client = new Client('Z', store, environment, schedule, habits, this.#history, this.#resource)
    const startedAt = this.#now()
    let heldAt: number | null = null
    client.watch(
      () => {
        heldAt ??= this.#now()
        client.end()
      },
      () => {},
    )
    await client.run()
    return (heldAt ?? Number.POSITIVE_INFINITY) - startedAt
  }

  #newcomer() {
    const environment = this.#root.machine('Z')
    return { schedule: this.#schedule, environment, store: this.#quorum('Z', environment) }
  }

  #quorum(name: string, environment: VirtualEnvironment, weather = this.#schedule.weather): Store {
    const members = this.#servers.map((server, i) => {
      const link = new Link(environment.random.fork(`way to ${i}`), this.#isHealed ? CALM : weather)
      this.#links.set(`${name}${i}`, link)
      return connect(server, environment, link)
    })
    return quorumStore(members, { allowLocalMembers: true, allowFewer: true, environment })
  }

  #at(time: number, incident: Incident): void {
    this.#root.scheduler.at(Math.max(time, this.#now()), () => this.#isHealed || this.#happen(incident))
  }

  #happen(incident: Incident, what: What = incident.what): void {
    const { clients } = this.#schedule
    const about =
      'client' in what
        ? String.fromCharCode(65 + (what.client % clients.length))
        : 'server' in what
          ? `server ${what.server + 1}`
          : 'operator'
    this.#history.note(this.#now(), about, 20, () => tell(what), incident)
    const client = 'client' in what ? this.#clients[what.client] : undefined
    const server = 'server' in what ? this.#servers[what.server] : undefined
    const later = (ms: number, run: () => void) => this.#root.scheduler.at(this.#now() + ms, run)
    if (client?.isDead) return
    switch (what.kind) {
      case 'crash':
        server?.crash()
        return void later(what.forMs, () => server?.restart())
      case 'hang':
        server?.hang()
        return void later(what.forMs, () => server?.wake())
      case 'cut': {
        const link = this.#links.get(`${about}${what.server}`)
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
        return client?.hurry()
      case 'revoke':
        return void this.#revoke(what.force).catch((error) => this.#failed(error))
      case 'jump':
        return server?.environment.clock.jump(what.ms)
      case 'forget':
        return server?.forget()
    }
  }

  /** From far away: it reaches one server after the other, and the holder hears of the first before the last has. */
  async #revoke(force: boolean): Promise<void> {
    const environment = this.#root.machine('operator')
    const leases = createLeases(this.#quorum('operator', environment, FAR), { environment })
    // No verdict is an answer too.
    await leases.revoke(KEY, { force }).catch(() => null)
    await leases.close()
  }

  #onTaken(server: SimulatedServer, owner: string, force: boolean): void {
    const { taken } = this.#history
    const its = taken.get(owner) ?? { freedAt: Infinity, at: new Map() }
    taken.set(owner, its)
    if (force) its.freedAt = Math.min(its.freedAt, this.#now())
    its.at.set(server.name, this.#now())
  }

  #onHold(hold: Hold, client: Client): void {
    const number = this.#holds++
    for (const incident of this.#schedule.incidents) {
      if (incident.onHold !== number) continue
      const { what, at } = incident
      // What happens to a client near a deadline happens to its holder.
      const own = 'client' in what && what.kind !== 'try' ? { ...what, client: this.#clients.indexOf(client) } : what
      this.#at(hold.until + at, { ...incident, what: own })
    }
  }

  /** What was told as a definite loss must be one: no majority may have the lease. */
  #onLoss(client: Client, reason: string): void {
    const { fence = 0n } = client.hold ?? {}
    this.#history.losses.push({ at: this.#now(), who: client.name, reason, fence })
  }

  #heal(): void {
    this.#isHealed = true
    for (const link of this.#links.values()) {
      link.cut('both', false)
      link.weather = CALM
    }
    for (const server of this.#servers) {
      server.restart()
      server.wake()
    }
    // Of the dead nothing may move.
    for (const client of this.#clients) if (!client.isDead) client.end()
  }

  #left(): string[] {
    const rows = this.#servers.flatMap(({ name, memory }) => (memory.truth(NAME) ? [`${name} still has the key`] : []))
    const timers = this.#clients.flatMap(({ name, environment }) =>
      environment.clock.pendingTimers > 0 ? [`${name} has ${environment.clock.pendingTimers} timers left`] : [],
    )
    return [...rows, ...timers]
  }

  #failed(error: unknown): void {
    this.#crash ??= error
  }

  #now(): number {
    return this.#root.scheduler.now
  }
}
