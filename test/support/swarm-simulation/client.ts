/** One simulated process: its `Leases`, what that sends to the store, and its shutdown. */

import type { VirtualEnvironment } from '../../../lab/simulation/index.js'
import { createLeases, DEFAULTS, type Leases } from '../../../src/index.js'
import type { Claim, Store } from '../../../src/store.js'
import { searchByInspection } from '../core/find-free.js'
import type { Deployment } from './deployment.js'
import type { ClientPlan, Options, Plan } from './plan.js'

/** Breaks the product from outside, to show that a check notices. */
export interface Defect {
  /** `where` is a pattern, `createLeases` or `close`. */
  options?(where: string, options: Options): Options
  store?(store: Store, client: Client): Store
  leases?(leases: Leases, client: Client): void
}

export type Trace = (who: string, what: string, details?: unknown) => void

/** What a client needs of the simulation. */
interface World {
  readonly now: number
  readonly plan: Plan
  readonly deployment: Deployment
  readonly defect: Defect
  readonly trace: Trace | undefined
  readonly warnings: Set<string>
  machine(name: string, rate: number): VirtualEnvironment
  pass(where: string, options: Options): Options
}

export interface Grant {
  readonly claim: Pick<Claim, 'key' | 'label' | 'life'>
  /** When the first request with this owner token was sent. */
  readonly firstSentAt: number
  /** When the request that was granted first was sent. */
  grantSentAt?: number
  firstGrantedAt?: number
  /** A repeated request can be granted again. */
  grantedAt?: number
  readonly renewals: number[]
  /** Until when its first release asked the store to keep the key. */
  keptUntil?: number
}

export class Client {
  readonly name: string
  readonly plan: ClientPlan
  readonly environment: VirtualEnvironment
  readonly leases: Leases
  /** By owner token. */
  readonly grants = new Map<string, Grant>()
  /** The events that `observe()` received, and those that the option did. */
  readonly events = { all: 0, option: 0, acquired: 0, released: 0 }
  hasReachedStore = false
  lastRequestAt = 0
  /** Set if the plan pauses or kills it, so that it cannot keep a promise about time. */
  readonly mayStall: boolean
  isKilled = false
  isRevoking = false
  closing?: {
    readonly at: number
    readonly options: Options
    settledAt?: number
    keepsRunning?: boolean
    error?: { code?: string }
  }
  readonly #world: World
  /** `close()` does not wait for a read or a revocation, whose timeout keeps the process running. */
  #reads = 0

  constructor(world: World, index: number, plan: ClientPlan) {
    this.#world = world
    this.name = `client ${index}`
    this.plan = plan
    this.environment = world.machine(this.name, plan.rate)
    this.mayStall = world.plan.faults.some(({ kind, client }) => client === index && /pause|suspend|kill/.test(kind))
    const store = world.deployment.open(this.environment)
    const options = { ...plan.options, ...(plan.options.observe && { observe: () => this.events.option++ }) }
    this.leases = createLeases(this.#record(world.defect.store?.(store, this) ?? store), {
      ...world.pass('createLeases', options),
      environment: this.environment,
      onWarning: ({ code }) => world.warnings.add(code),
    })
    this.leases.observe(({ type, ...event }) => {
      this.events.all++
      if (type === 'attempt' && event.outcome !== 'unavailable') this.hasReachedStore = true
      if (type === 'acquired' || type === 'released') this.events[type]++
      world.trace?.(this.name, type, event)
    })
    world.defect.leases?.(this.leases, this)
  }

  /** Returns the options that apply to a call, by the documented defaults. */
  resolve(given: Options): Options {
    const { namespace, driftRatio, marginMs, lockDelayMs, fenceFloor, fenceScope } = DEFAULTS
    const defaults = { namespace, driftRatio, marginMs, lockDelayMs, fenceFloor, fenceScope, label: DEFAULT_LABEL }
    const options: Options = Object.assign(defaults, { heartbeat: true, minHoldMs: 0 }, this.plan.options, given)
    options.renewEveryMs ??= DEFAULTS.renewEveryMs(options.ttlMs)
    options.callTimeoutMs ??= DEFAULTS.callTimeoutMs(options.ttlMs)
    return options
  }

  /** Runs the callback after `ms` of true time, or once a pause has ended. It is not one of the client's timers. */
  after(ms: number, callback: () => void) {
    const { scheduler, clock } = this.environment
    return scheduler.at(scheduler.now + ms, () => clock.arrive(callback))
  }

  async close(options: Options = {}): Promise<void> {
    if (this.closing) return
    const closing: Client['closing'] = { at: this.#world.now, options }
    this.closing = closing
    this.#world.trace?.(this.name, 'close()', options)
    closing.error = await this.leases.close(this.#world.pass('close', options)).catch((error) => error)
    closing.settledAt = this.#world.now
    // A pause before a retry can outlast it briefly.
    this.after(105, () => {
      closing.keepsRunning = this.environment.clock.keptAliveBy > 0 && this.#reads === 0
    })
    this.#world.trace?.(this.name, 'closed', closing.error)
  }

  #record(store: Store): Store {
    const world = this.#world
    const sent = (method: string, { key }: { key: { name: string } }) => {
      this.lastRequestAt = world.now
      world.trace?.(this.name, `  ${method}`, key.name)
    }
    const open = (owner: string, claim: Grant['claim']) => {
      const grant = this.grants.get(owner) ?? { claim, firstSentAt: world.now, renewals: [] }
      this.grants.set(owner, grant)
      return grant
    }
    const read =
      (method: string) =>
      (key, ...rest) => {
        // `close()` does not cancel a revocation, or the write that follows the read of a history.
        if (!this.isRevoking && !('owner' in key)) sent(method, { key })
        this.#reads++
        return store[method](key, ...rest).finally(() => this.#reads--)
      }
    const countRead = (change: number) => {
      this.#reads += change
    }
    return {
      ...store,
      async *listRecords(filter, call) {
        countRead(1)
        try {
          yield* store.listRecords(filter, call)
        } finally {
          countRead(-1)
        }
      },
      inspect: read('inspect'),
      ...(world.plan.seed % 4 < 2 && { findFree: searchByInspection({ ...store, inspect: read('inspect') }) }),
      peekRecord: read('peekRecord'),
      readRecord: read('readRecord'),
      writeRecord: read('writeRecord'),
      revoke: read('revoke'),
      revokeGrant: read('revokeGrant'),
      acquire: async (claim, call) => {
        sent('acquire', claim)
        const grant = open(claim.owner, claim)
        const sentAt = world.now
        const outcome = await store.acquire(claim, call)
        if (outcome.kind !== 'granted') return outcome
        grant.grantSentAt ??= sentAt
        grant.firstGrantedAt ??= world.now
        grant.grantedAt = world.now
        return outcome
      },
      adopt: (adoption, call) => {
        sent('adopt', adoption)
        open(adoption.newOwner, adoption)
        return store.adopt(adoption, call)
      },
      renew: (held, call) => {
        sent('renew', held)
        this.grants.get(held.owner)?.renewals.push(world.now)
        return store.renew(held, call)
      },
      release: (ref, call) => {
        const grant = this.grants.get(ref.owner)
        if (grant) grant.keptUntil ??= world.now + (call.keepMs ?? 0)
        // A grant that arrives after `close()` must still be released.
        if (!(grant?.grantedAt > this.closing?.settledAt)) sent('release', ref)
        return store.release(ref, call)
      },
    }
  }
}

const DEFAULT_LABEL = DEFAULTS.label()
