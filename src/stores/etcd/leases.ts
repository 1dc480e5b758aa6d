import type { Clock } from '../../runtime/environment.js'
import type { Cancellation } from '../../store.js'
import type { Client } from './client.js'
import { int, type Received } from './protobuf.js'

/** What etcd calls a lease: what is attached to it is gone when nobody has kept it alive for so long. */
export interface Carrier {
  readonly id: bigint
  /** As was asked for; the server may have granted more. */
  readonly askedSeconds: number
  readonly seconds: number
  /** Our clock before it was last granted or kept alive: its time counts from there at the earliest. */
  readonly aliveAt: number
}

export const secondsFor = (ms: number) => Math.ceil(ms / 1000)

/** Kept alive within so great a part of its time: nearly all of it is left. */
const FRESH = 10
/** What has passed by our clock may be more by the server's. */
const CLOCK_RATE = 1.02
/** Longer ones would stay at the server for too long after the process has gone. */
const LONGEST_IDLE_SECONDS = 60
const MOST_IDLE = 1_000

/**
 * Each claim has an etcd lease of its own. One that carried a claim whose every question was answered is used again: this saves a
 * write for each acquisition.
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
    const granted = (answer: Received): Carrier => {
      return { id: answer.int(2), askedSeconds, seconds: Number(answer.int(3)), aliveAt }
    }
    // One that nobody waits for any more would stay to its end.
    const late = (answer: Received) => this.giveBack(granted(answer))
    return granted(await this.#client.ask('Lease/LeaseGrant', int(1, askedSeconds), signal, late))
  }

  /** Nothing is attached to it, and nothing that is still on its way can be. */
  giveBack(carrier: Carrier): void {
    const { askedSeconds } = carrier
    if (askedSeconds > LONGEST_IDLE_SECONDS || this.#idleCount >= MOST_IDLE) return this.end(carrier.id)
    const idle = this.#idle.get(askedSeconds) ?? []
    this.#idle.set(askedSeconds, idle)
    idle.push(carrier)
    this.#idleCount++
  }

  /** How long it is sure to last from now on, in ms; 0 when it has ended. It is kept alive unless that was done a moment ago. */
  async refresh(carrier: Carrier, signal: Cancellation): Promise<{ readonly carrier: Carrier; readonly ms: number }> {
    const aliveAt = this.#clock.now()
    const age = aliveAt - carrier.aliveAt
    if (age * FRESH < carrier.seconds * 1000)
      return { carrier, ms: Math.floor(carrier.seconds * 1000 - age * CLOCK_RATE) }
    return { carrier: { ...carrier, aliveAt }, ms: 1000 * (await this.keepAlive(carrier.id, signal)) }
  }

  /** The full time again, in seconds; 0 when it has ended. */
  async keepAlive(id: bigint, signal: Cancellation): Promise<number> {
    return Number((await this.#client.ask('Lease/LeaseKeepAlive', int(1, id), signal)).int(3))
  }

  /** With all that is attached, and whatever still comes for it is refused. */
  async revoke(id: bigint, signal: Cancellation): Promise<void> {
    await this.#client.ask('Lease/LeaseRevoke', int(1, id), signal)
  }

  /** The same for what ends by itself if nobody hears this. */
  end(id: bigint): void {
    this.#client.sendInBackground('Lease/LeaseRevoke', int(1, id))
  }

  /** The latest, of which it is the likeliest that it has not ended. */
  #idleOne(askedSeconds: number): Carrier | null {
    const idle = this.#idle.get(askedSeconds) ?? []
    const latest = idle.pop()
    if (!latest) return null
    this.#idleCount--
    if (this.#clock.now() - latest.aliveAt < (latest.seconds * 1000) / 2) return latest
    // The others are older still.
    this.#idleCount -= idle.length
    this.#idle.delete(askedSeconds)
    return null
  }
}
