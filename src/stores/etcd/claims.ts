import type { Clock, Environment } from '../../runtime/environment.js'
import type { Cancellation, ClaimRef } from '../../store.js'
import { Claimed } from './claimed.js'
import type { Client } from './client.js'
import { isLeaseGone } from './errors.js'
import { Fences } from './fences.js'
import type { KeySpace } from './keys.js'
import { Carriers } from './leases.js'
import { Names } from './names.js'
import { Watches } from './watches.js'

/** The number of tracked claims at which abandoned ones are first swept. */
const SWEEP_FROM = 1_024

/** Tracks this client's claims and holds the services that acquire, renew and release share. */
export class Claims {
  readonly client: Client
  readonly clock: Clock
  readonly space: KeySpace
  readonly carriers: Carriers
  readonly fences: Fences
  readonly watches: Watches
  readonly names: Names
  readonly #claimed = new Map<string, Claimed>()
  #sweepAt = SWEEP_FROM

  constructor(client: Client, environment: Environment, space: KeySpace) {
    const { clock, random } = environment
    this.client = client
    this.clock = clock
    this.space = space
    this.carriers = new Carriers(client, clock)
    this.fences = new Fences(client, clock)
    this.watches = new Watches(client, environment)
    this.names = new Names(random)
  }

  of(ref: ClaimRef): Claimed | undefined {
    return this.#claimed.get(idOf(ref))
  }

  begin(ref: ClaimRef): Claimed {
    const id = idOf(ref)
    let claimed = this.#claimed.get(id)
    if (!claimed) {
      this.#sweep()
      claimed = new Claimed(this.watches, this.names)
      this.#claimed.set(id, claimed)
    }
    claimed.usedAt = this.clock.now()
    return claimed
  }

  /** Drops a claim that has no entry and will not create one. Recycles its etcd lease if that is safe. */
  forget(ref: ClaimRef, claimed: Claimed): void {
    claimed.hush()
    if (!claimed.isSuspect && claimed.carrier) this.carriers.giveBack(claimed.carrier)
    this.#drop(idOf(ref), claimed)
  }

  /** Drops a lost claim, unless it has unconfirmed writes: `release` must then still revoke its etcd leases. */
  lose(ref: ClaimRef): void {
    const claimed = this.of(ref)
    if (claimed && !claimed.isSuspect) this.#drop(idOf(ref), claimed)
  }

  #drop(id: string, claimed: Claimed): void {
    if (this.#claimed.delete(id)) this.names.giveBack(claimed.name)
  }

  /** Revokes all of a claim's etcd leases, so that the server rejects any delayed write for it. */
  async bar({ carrier, left }: Claimed, signal: Cancellation): Promise<void> {
    const ids = carrier ? [carrier.id, ...left] : left
    await Promise.all(ids.map((id) => this.end(id, signal)))
  }

  /** Revokes an etcd lease, deleting its keys. Succeeds if the lease has already expired. */
  async end(id: bigint, signal: Cancellation): Promise<void> {
    await this.carriers.revoke(id, signal).catch((error) => {
      if (!isLeaseGone(error)) throw error
    })
  }

  /** Drops claims that have been unused for twice their TTL plus a minute. */
  #sweep(): void {
    if (this.#claimed.size < this.#sweepAt) return
    const now = this.clock.now()
    for (const [id, claimed] of this.#claimed)
      if (now - claimed.usedAt > 2_000 * (claimed.carrier?.seconds ?? 0) + 60_000) this.#drop(id, claimed)
    this.#sweepAt = Math.max(SWEEP_FROM, this.#claimed.size * 2)
  }
}

const idOf = ({ key, owner }: ClaimRef): string => JSON.stringify([key.namespace, key.name, owner])
