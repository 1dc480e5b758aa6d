import type { LeaseEvent } from '../core/events.js'
import type { Lease } from '../core/lease.js'
import { createLeases, type Leases } from '../core/leases.js'
import { LeaseError } from '../errors.js'
import { sleep } from '../runtime/environment.js'
import type { Store } from '../store.js'
import { LazyAbortController } from '../util/cancellation.js'
import type { History, Hold } from './history.js'
import type { Resource } from './resource.js'
import type { Schedule } from './schedule.js'
import type { VirtualEnvironment } from './virtual-environment.js'

export const KEY = 'k'

/** What a client of the simulation tells, by the number under which it is in the fingerprint. */
const CODES = { attempt: 1, acquired: 2, renewed: 3, 'at-risk': 4, lost: 5, released: 6 } as const
/** How often a client is held up between looking whether it still holds and writing. */
const LATE_WRITES = 0.1

/**
 * A process that uses the library as its users do: it waits for the key, works on the resource while it holds it, and lets go. The
 * core and the store that it runs on are the shipped ones.
 */
export class Client {
  readonly name: string
  readonly environment: VirtualEnvironment
  readonly #leases: Leases
  readonly #history: History
  readonly #schedule: Schedule
  readonly #habits: Schedule['clients'][number]
  readonly #resource: Resource
  #hold: Hold | null = null
  #lease: Lease | null = null
  #lost: LazyAbortController | undefined
  #isEnding = false
  isDead = false
  #hurry: (() => void) | undefined

  constructor(
    name: string,
    store: Store,
    environment: VirtualEnvironment,
    schedule: Schedule,
    habits: Schedule['clients'][number],
    history: History,
    resource: Resource,
  ) {
    this.name = name
    this.environment = environment
    this.#schedule = schedule
    this.#habits = habits
    this.#history = history
    this.#resource = resource
    const observe = (event: LeaseEvent) => this.#heard(event)
    this.#leases = createLeases(store, { ttlMs: schedule.ttlMs, environment, observe, label: name })
  }

  /** The lease that it has or had last. */
  get hold(): Hold | null {
    return this.#hold
  }

  /** Comes back for the key until it is told to end. */
  async run(): Promise<void> {
    const { clock, random } = this.environment
    await sleep(clock, random.next() * 100)
    while (!this.#isEnding) {
      await this.#once()
      await Promise.race([sleep(clock, random.next() * 200), new Promise<void>((resolve) => (this.#hurry = resolve))])
    }
    await this.#leases.close().catch(ignoreOurs)
  }

  /** Ends after the present round. */
  end(): void {
    this.#isEnding = true
    this.hurry()
  }

  /** Asks now, if it does not already. */
  hurry(): void {
    this.environment.clock.arrive(() => this.#hurry?.())
  }

  kill(): void {
    this.isDead = true
    this.environment.clock.stop()
    if (this.#hold) this.#hold.until = Math.min(this.#hold.until, this.#now())
  }

  async #once(): Promise<void> {
    const askedAt = this.#now()
    const lease = await this.#acquire().catch(ignoreOurs)
    if (!lease) return
    const hold: Hold = {
      who: this.name,
      owner: lease.owner,
      fence: lease.fence,
      askedAt,
      from: this.#now(),
      until: 0,
      renewals: [],
    }
    const lost = new LazyAbortController()
    this.#lost = lost
    this.#lease = lease
    this.#hold = hold
    this.#believe()
    this.#history.holds.push(hold)
    this.#onHold?.(hold)
    await this.#work(lease).catch(ignoreOurs)
    await sleep(this.environment.clock, this.environment.random.next() * this.#habits.holdMs, { signal: lost })
    this.#look()
    this.#lease = null
    // Who never lets go has no heartbeat either, and believes until its time is over.
    if (!this.#habits.releases) return
    hold.until = Math.min(hold.until, this.#now())
    await lease.release()
  }

  #acquire(): Promise<Lease | null> {
    const { releases: heartbeat, tries } = this.#habits
    if (tries) return this.#leases.tryAcquire(KEY, { heartbeat })
    return this.#leases.acquire(KEY, { heartbeat, waitMs: 2 * this.#schedule.ttlMs })
  }

  /** Adds to the list: fence first, then read, then write, each a message. */
  async #work(lease: Lease): Promise<void> {
    const { clock, random, scheduler } = this.environment
    const travel = () => sleep(clock, 0.1 + random.next() * 5)
    await travel()
    this.#resource.advance(lease.fence)
    const value = this.#resource.read()
    await travel()
    if (!this.#look()) return
    // Nothing can keep a process from being stopped right here.
    const isLate = random.chance(this.#schedule.breaks === 'pause' ? 0.5 : LATE_WRITES)
    if (isLate) this.#stop(this.#schedule.ttlMs * 1.6)
    await travel()
    const id = this.#history.writes.length + 1
    const write = this.#resource.write(scheduler.now, this.name, lease.fence, [...value, id], id)
    this.#history.note(write.at, this.name, 7, () => `write ${id} with fence ${lease.fence}: ${write.outcome}`)
    await travel()
  }

  #stop(forMs: number): void {
    const what = { kind: 'pause', client: this.name.charCodeAt(0) - 65, forMs } as const
    this.#history.note(this.#now(), this.name, 8, () => `is paused for ${forMs} ms before it writes`, { what })
    this.environment.clock.pause(forMs)
  }

  /** Whether it holds the lease, by what the library says now; a yes is a belief. */
  #look(): boolean {
    const isHeld = this.#lease?.held ?? false
    if (isHeld) this.#believe()
    return isHeld
  }

  /** Until when it will say so, if nothing more happens. */
  #believe(): void {
    const [lease, hold] = [this.#lease, this.#hold]
    if (lease && hold) hold.until = Math.max(hold.until, this.#now() + lease.remainingMs / this.environment.clock.rate)
  }

  #heard(event: LeaseEvent): void {
    const now = this.#now()
    this.#history.note(now, this.name, CODES[event.type], () => tell(event))
    if (event.type === 'renewed' && this.#hold?.fence === event.fence) {
      this.#hold.renewals.push({ sentAt: now - event.latencyMs / this.environment.clock.rate, at: now })
      this.#believe()
    }
    if (event.type === 'lost') {
      if (this.#hold?.fence === event.fence) {
        this.#hold.until = Math.min(this.#hold.until, now)
        this.#lost?.abort()
      }
      this.#onLoss?.(event.reason)
    }
  }

  #onHold: ((hold: Hold) => void) | undefined
  #onLoss: ((reason: string) => void) | undefined

  /** Who wants to know at once. */
  watch(onHold: (hold: Hold) => void, onLoss: (reason: string) => void): void {
    this.#onHold = onHold
    this.#onLoss = onLoss
  }

  #now(): number {
    return this.environment.scheduler.now
  }
}

/** Only what the library documents may come out of it. */
function ignoreOurs(error: unknown): null {
  if (error instanceof LeaseError) return null
  throw error
}

function tell(event: LeaseEvent): string {
  switch (event.type) {
    case 'attempt':
      return `asks: ${event.outcome}`
    case 'acquired':
      return `holds with fence ${event.fence}`
    case 'renewed':
      return 'renews'
    case 'at-risk':
      return `no verdict on its renewal, ${Math.round(event.remainingMs)} ms left`
    case 'lost':
      return `has lost it: ${event.reason}`
    case 'released':
      return `lets go: ${event.outcome}`
  }
}
