import type { LeaseEvent } from '../../src/core/events.js'
import type { Lease } from '../../src/core/lease.js'
import { createLeases, type Leases } from '../../src/leases.js'
import { sleep } from '../../src/runtime/environment.js'
import type { Store } from '../../src/store.js'
import { LazyAbortController } from '../../src/util/cancellation.js'
import type { VirtualEnvironment } from '../../src/verification/simulation/virtual-environment.js'
import type { History, Hold } from './history.js'
import type { Resource } from './resource.js'
import type { Schedule } from './schedule.js'
import { workloadOf } from './setting.js'
import { ignoreLeaseError, KEY, KEYS, ROUNDS, type Save } from './workloads.js'

/** The number that represents each event in the fingerprint. */
const CODES = { attempt: 1, acquired: 2, renewed: 3, 'at-risk': 4, lost: 5, released: 6, write: 7, pause: 8 } as const
const UNIQUE_ACTION_CODE = 9
/** The probability that a client pauses between checking its lease and writing. */
const PAUSE_PROBABILITY = 0.1

/** The work under one lease. `lease` is cleared when the work ends. */
interface Use {
  readonly hold: Hold
  readonly lost: LazyAbortController
  lease: Lease | null
}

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
  readonly #uses: Use[] = []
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
    const options = { ttlMs: schedule.ttlMs, label: name, reentrant: schedule.reentrant ?? false }
    this.#leases = createLeases(store, { ...options, environment, observe, onWarning() {} })
  }

  /** Competes for the key until `end` is called. */
  async run(): Promise<void> {
    const { clock, random } = this.environment
    await sleep(clock, random.next() * 100)
    while (!this.#isEnding) {
      await this.#runRound()
      await Promise.race([sleep(clock, random.next() * 200), new Promise<void>((resolve) => (this.#wake = resolve))])
    }
  }

  /** Makes one attempt on a key that is not part of the workload. */
  tryOnce(key: string, ttlMs: number): Promise<Lease | null> {
    return this.#leases.tryAcquire(key, { ttlMs, heartbeat: false })
  }

  async close(): Promise<void> {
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
    for (const { hold } of this.#uses) this.#endHold(hold)
  }

  #runRound(): Promise<unknown> {
    const askedAt = this.#now()
    const workload = workloadOf(this.#schedule)
    if (!workload) return this.#runPlainRound(askedAt)
    return ROUNDS[workload]({
      leases: this.#leases,
      environment: this.environment,
      profile: this.#profile,
      waitMs: 2 * this.#schedule.ttlMs,
      handoffs: this.#history.handoffs,
      use: async (lease, adoptedFrom) => this.#endHold(await this.#use(lease, askedAt, adoptedFrom)),
      useWith: async (lease, save) => this.#endHold(await this.#use(lease, askedAt, undefined, save)),
      recordUnique: (action) => {
        this.#history.uniqueActions.push({ at: this.#now(), who: this.name, action })
        this.#history.note(this.#now(), this.name, UNIQUE_ACTION_CODE, () => action)
      },
    }).catch(ignoreLeaseError)
  }

  async #runPlainRound(askedAt: number): Promise<void> {
    const lease = await this.#acquire().catch(ignoreLeaseError)
    if (!lease) return
    const hold = await this.#use(lease, askedAt)
    // A client that never releases also has no heartbeat, so its lease stays valid until the deadline.
    if (!this.#profile.releases) return
    this.#endHold(hold)
    await lease.release()
  }

  async #use(lease: Lease, askedAt: number, adoptedFrom?: string, save?: Save): Promise<Hold> {
    const hold: Hold = {
      who: this.name,
      owner: lease.owner,
      ...(lease.key !== KEY && { key: lease.key }),
      ...(adoptedFrom && { adoptedFrom }),
      fence: lease.fence,
      askedAt,
      from: this.#now(),
      until: 0,
      renewals: [],
    }
    const use: Use = { hold, lease, lost: new LazyAbortController() }
    this.#uses.push(use)
    this.#recordValidity(use)
    this.#history.holds.push(hold)
    this.#onHold?.(hold)
    if (lease.key === KEY) await this.#work(lease, use, save).catch(ignoreLeaseError)
    await sleep(this.environment.clock, this.environment.random.next() * this.#profile.holdMs, { signal: use.lost })
    this.#checkHeld(use)
    use.lease = null
    return hold
  }

  #endHold(hold: Hold): void {
    hold.until = Math.min(hold.until, this.#now())
  }

  #acquire(): Promise<Lease | null> {
    const { releases: heartbeat, tries } = this.#profile
    if (tries) return this.#leases.tryAcquire(KEY, { heartbeat })
    return this.#leases.acquire(KEY, { heartbeat, waitMs: 2 * this.#schedule.ttlMs })
  }

  /** Appends to the resource: advances its fencing token, reads it, and writes it back, with network delays. */
  async #work(lease: Lease, use: Use, save: Save | undefined): Promise<void> {
    const { clock, random } = this.environment
    const networkDelay = () => sleep(clock, 0.1 + random.next() * 5)
    await networkDelay()
    this.#resource.advance(lease.fence)
    const value = this.#resource.read()
    await networkDelay()
    if (!this.#checkHeld(use)) return
    // A real process can always be paused between the check and the write.
    const isLate = random.chance(this.#schedule.breaks === 'pause' ? 0.5 : PAUSE_PROBABILITY)
    if (isLate) this.#pause(this.#schedule.ttlMs * 1.6)
    await networkDelay()
    if (save) await save(({ fence }) => this.#append(value, fence))
    else this.#append(value, lease.fence)
    await networkDelay()
  }

  #append(value: readonly number[], fence: bigint): void {
    const id = this.#history.writes.length + 1
    const { at, outcome } = this.#resource.write(this.#now(), this.name, fence, [...value, id], id)
    this.#history.note(at, this.name, CODES.write, () => `write ${id} with fence ${fence}: ${outcome}`)
  }

  #pause(forMs: number): void {
    const what = { kind: 'pause', client: this.name.charCodeAt(0) - 65, forMs } as const
    this.#history.note(this.#now(), this.name, CODES.pause, () => `is paused for ${forMs} ms before writing`, { what })
    this.environment.clock.pause(forMs)
  }

  /** Returns `lease.held`. If it is true, records the lease as valid at this time. */
  #checkHeld(use: Use): boolean {
    const isHeld = use.lease?.held ?? false
    if (isHeld) this.#recordValidity(use)
    return isHeld
  }

  /** Extends the recorded validity period to the lease's current deadline. */
  #recordValidity({ lease, hold }: Use): void {
    if (lease) hold.until = Math.max(hold.until, this.#now() + lease.remainingMs / this.environment.clock.rate)
  }

  #onEvent(event: LeaseEvent): void {
    if (!KEYS.includes(event.key)) return
    const now = this.#now()
    const prefix = event.key === KEY ? '' : '(second key) '
    this.#history.note(now, this.name, CODES[event.type], () => prefix + describeEvent(event))
    if (event.type !== 'renewed' && event.type !== 'lost') return
    if (event.type === 'lost')
      this.#history.losses.push({ at: now, who: this.name, reason: event.reason, fence: event.fence })
    const use = this.#uses.findLast(({ hold }) => hold.fence === event.fence && (hold.key ?? KEY) === event.key)
    if (!use) return
    if (event.type === 'renewed') {
      use.hold.renewals.push({ sentAt: now - event.latencyMs / this.environment.clock.rate, at: now })
      this.#recordValidity(use)
    } else {
      this.#endHold(use.hold)
      use.lost.abort()
    }
  }

  #onHold: ((hold: Hold) => void) | undefined

  /** Sets the listener that is called synchronously when work under a lease begins. */
  watch(onHold: (hold: Hold) => void): void {
    this.#onHold = onHold
  }

  #now(): number {
    return this.environment.scheduler.now
  }
}

function describeEvent(event: LeaseEvent): string {
  switch (event.type) {
    case 'attempt':
      return `attempt: ${event.outcome}${event.queued ? ', queued' : ''}`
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
