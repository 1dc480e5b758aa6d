import type { Clock } from '../../runtime/environment.js'
import type { Cancellation } from '../../store.js'
import type { Client } from './client.js'
import type { Received } from './protobuf.js'
import { decodeLease, leaseGrantRequest, leaseRequest } from './requests.js'

/** A lease in etcd's sense: a TTL that deletes the attached keys unless it is refreshed. */
export interface Carrier {
  readonly id: bigint
  /** The requested TTL. The server may have granted more. */
  readonly askedSeconds: number
  readonly seconds: number
  /** Local time just before the last grant or refresh was sent. The TTL cannot have started earlier. */
  readonly aliveAt: number
}

export const secondsFor = (ms: number) => Math.ceil(ms / 1000)

/** A refresh is skipped until the TTL divided by this number has elapsed. */
const FRESH = 10
/** Allows for the server's clock running faster than the local one. */
const CLOCK_RATE = 1.02
/** Longer leases are not pooled, because they would linger on the server after the process exits. */
const LONGEST_IDLE_SECONDS = 60
const MOST_IDLE = 1_000

/**
 * Provides one etcd lease per claim. A lease is reused if every write of its previous claim was confirmed, which saves
 * a write per acquisition.
 */
export class Carriers {
  readonly #client: Client
  readonly #clock: Clock
  readonly #idle = new Map<number, Carrier[]>()
  #idleCount = 0

  constructor(client: Client, clock: Clock) {
    this.#client = client
    this.#clock = clock
  }

  async take(askedSeconds: number, signal: Cancellation): Promise<Carrier> {
    return this.#idleOne(askedSeconds) ?? this.fresh(askedSeconds, signal)
  }

  async fresh(askedSeconds: number, signal: Cancellation): Promise<Carrier> {
    const aliveAt = this.#clock.now()
    const toEtcdLease = (answer: Received): Carrier => {
return { ...decodeLease(answer), askedSeconds, aliveAt }
    }
    // Recycle a lease that is granted after the caller cancels. It would otherwise sit unused until it expires.
    const late = (answer: Received) => this.giveBack(toEtcdLease(answer))
return toEtcdLease(await this.#client.ask('Lease/LeaseGrant', leaseGrantRequest(askedSeconds), signal, late))
  }

  /** Returns a lease to the pool. No key may be attached to it, and no request in flight may refer to it. */
  giveBack(carrier: Carrier): void {
    const { askedSeconds } = carrier
    if (askedSeconds > LONGEST_IDLE_SECONDS || this.#idleCount >= MOST_IDLE) return this.end(carrier.id)
    const idle = this.#idle.get(askedSeconds) ?? []
    this.#idle.set(askedSeconds, idle)
    idle.push(carrier)
    this.#idleCount++
  }

  /** Refreshes a lease unless that was done recently. `ms` is its guaranteed remaining time, or 0 if it has expired. */
  async refresh(carrier: Carrier, signal: Cancellation): Promise<{ readonly carrier: Carrier; readonly ms: number }> {
    const aliveAt = this.#clock.now()
    const age = aliveAt - carrier.aliveAt
    if (age * FRESH < carrier.seconds * 1000)
      return { carrier, ms: Math.floor(carrier.seconds * 1000 - age * CLOCK_RATE) }
    return { carrier: { ...carrier, aliveAt }, ms: 1000 * (await this.keepAlive(carrier.id, signal)) }
  }

  /**
   * Restarts the TTL and returns it in seconds, or 0 if the lease has expired. Each call uses its own stream, because
   * etcd delays the response for an expired lease until its keys are deleted.
   */
  async keepAlive(id: bigint, signal: Cancellation): Promise<number> {
return decodeLease(await this.#client.ask('Lease/LeaseKeepAlive', leaseRequest(id), signal)).seconds
  }

  /** Deletes a lease and its keys. The server rejects later writes that refer to it. */
  async revoke(id: bigint, signal: Cancellation): Promise<void> {
await this.#client.ask('Lease/LeaseRevoke', leaseRequest(id), signal)
  }

  /** Revokes a lease without waiting. If the request is lost, the lease simply expires. */
  end(id: bigint): void {
this.#client.sendInBackground('Lease/LeaseRevoke', leaseRequest(id))
  }

  /** Takes the most recently pooled lease, which is the least likely to have expired. */
  #idleOne(askedSeconds: number): Carrier | null {
    const idle = this.#idle.get(askedSeconds) ?? []
    const latest = idle.pop()
    if (!latest) return null
    this.#idleCount--
    if (this.#clock.now() - latest.aliveAt < (latest.seconds * 1000) / 2) return latest
    // The remaining leases are even older, so discard them too.
    this.#idleCount -= idle.length
    this.#idle.delete(askedSeconds)
    return null
  }
}
