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

/** The number that represents each event in the fingerprint. */
const CODES = { attempt: 1, acquired: 2, renewed: 3, 'at-risk': 4, lost: 5, released: 6, write: 7, pause: 8 } as const
/** The probability that a client pauses between checking its lease and writing. */
const PAUSE_PROBABILITY = 0.1

/**
 * A simulated application process. It repeatedly acquires the key, updates the resource and releases the key, using the
 * production core and quorum store.
 */
export class Client {
  readonly name: string
  readonly environment: VirtualEnvironment
  readonly #leases: Leases
  readonly #history: History
  readonly #schedule: Schedule
  readonly #profile: Schedule['clients'][number]
  readonly #resource: Resource
  #hold: Hold | null = null
  #lease: Lease | null = null
  #lost: LazyAbortController | undefined
  #isEnding = false
  isDead = false
  #wake: (() => void) | undefined

  constructor(
    name: string,
    store: Store,
    environment: VirtualEnvironment,
    schedule: Schedule,
    profile: Schedule['clients'][number],
    history: History,
    resource: Resource,
  ) {
    this.name = name
    this.environment = environment
    this.#schedule = schedule
    this.#profile = profile
    this.#history = history
    this.#resource = resource
    const observe = (event: LeaseEvent) => this.#onEvent(event)
    this.#leases = createLeases(store, { ttlMs: schedule.ttlMs, environment, observe, label: name })
  }

  /** The client's current or most recent lease. */
  get hold(): Hold | null {
    return this.#hold
  }

  /** Competes for the key until `end` is called. */
  async run(): Promise<void> {
    const { clock, random } = this.environment
    await sleep(clock, random.next() * 100)
    while (!this.#isEnding) {
      await this.#runOnce()
      await Promise.race([sleep(clock, random.next() * 200), new Promise<void>((resolve) => (this.#wake = resolve))])
    }
    await this.#leases.close().catch(ignoreLeaseError)
  }

  /** Stops the client after its current iteration. */
  end(): void {
    this.#isEnding = true
    this.wake()
  }

  /** Skips the delay before the next acquisition, if the client is idle. */
  wake(): void {
    this.environment.clock.arrive(() => this.#wake?.())
  }

  kill(): void {
    this.isDead = true
    this.environment.clock.stop()
    if (this.#hold) this.#hold.until = Math.min(this.#hold.until, this.#now())
  }

  async #runOnce(): Promise<void> {
    const askedAt = this.#now()
    const lease = await this.#acquire().catch(ignoreLeaseError)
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
    this.#recordValidity()
    this.#history.holds.push(hold)
    this.#onHold?.(hold)
    await this.#work(lease).catch(ignoreLeaseError)
    await sleep(this.environment.clock, this.environment.random.next() * this.#profile.holdMs, { signal: lost })
    this.#checkHeld()
    this.#lease = null
    // A client that never releases also has no heartbeat, so its lease stays valid until the deadline.
    if (!this.#profile.releases) return
    hold.until = Math.min(hold.until, this.#now())
    await lease.release()
  }

  #acquire(): Promise<Lease | null> {
    const { releases: heartbeat, tries } = this.#profile
    if (tries) return this.#leases.tryAcquire(KEY, { heartbeat })
    return this.#leases.acquire(KEY, { heartbeat, waitMs: 2 * this.#schedule.ttlMs })
  }

  /** Appends to the resource: advances its fencing token, reads it, and writes it back, with network delays. */
  async #work(lease: Lease): Promise<void> {
    const { clock, random, scheduler } = this.environment
    const networkDelay = () => sleep(clock, 0.1 + random.next() * 5)
    await networkDelay()
    this.#resource.advance(lease.fence)
    const value = this.#resource.read()
    await networkDelay()
    if (!this.#checkHeld()) return
    // A real process can always be paused between the check and the write.
    const isLate = random.chance(this.#schedule.breaks === 'pause' ? 0.5 : PAUSE_PROBABILITY)
    if (isLate) this.#pause(this.#schedule.ttlMs * 1.6)
    await networkDelay()
    const id = this.#history.writes.length + 1
    const write = this.#resource.write(scheduler.now, this.name, lease.fence, [...value, id], id)
    const describe = () => `write ${id} with fence ${lease.fence}: ${write.outcome}`
    this.#history.note(write.at, this.name, CODES.write, describe)
    await networkDelay()
  }

  #pause(forMs: number): void {
    const what = { kind: 'pause', client: this.name.charCodeAt(0) - 65, forMs } as const
    this.#history.note(this.#now(), this.name, CODES.pause, () => `is paused for ${forMs} ms before writing`, { what })
    this.environment.clock.pause(forMs)
  }

  /** Returns `lease.held`. If it is true, records the lease as valid at this time. */
  #checkHeld(): boolean {
    const isHeld = this.#lease?.held ?? false
    if (isHeld) this.#recordValidity()
    return isHeld
  }

  /** Extends the recorded validity period to the lease's current deadline. */
  #recordValidity(): void {
    const [lease, hold] = [this.#lease, this.#hold]
    if (lease && hold) hold.until = Math.max(hold.until, this.#now() + lease.remainingMs / this.environment.clock.rate)
  }

  #onEvent(event: LeaseEvent): void {
    const now = this.#now()
    this.#history.note(now, this.name, CODES[event.type], () => describeEvent(event))
    if (event.type === 'renewed' && this.#hold?.fence === event.fence) {
      this.#hold.renewals.push({ sentAt: now - event.latencyMs / this.environment.clock.rate, at: now })
      this.#recordValidity()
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

  /** Sets the listeners that are called synchronously when a lease is acquired or lost. */
  watch(onHold: (hold: Hold) => void, onLoss: (reason: string) => void): void {
    this.#onHold = onHold
    this.#onLoss = onLoss
  }

  #now(): number {
    return this.environment.scheduler.now
  }
}

/** Ignores the library's documented errors. Any other error fails the `errors` check. */
function ignoreLeaseError(error: unknown): null {
  if (error instanceof LeaseError) return null
  throw error
}

function describeEvent(event: LeaseEvent): string {
  switch (event.type) {
    case 'attempt':
      return `attempt: ${event.outcome}`
    case 'acquired':
      return `holds with fence ${event.fence}`
    case 'renewed':
      return 'renews'
    case 'at-risk':
      return `renewal unconfirmed, ${Math.round(event.remainingMs)} ms left`
    case 'lost':
      return `loses the lease: ${event.reason}`
    case 'released':
      return `release: ${event.outcome}`
  }
}
