/** Records the events of one schedule, in scheduler time, and computes their fingerprint. */
import type { Incident } from './incidents.js'

/** The period in which a client considered a lease valid: from acquisition until release, loss or expiry. */
export interface Hold {
  readonly who: string
  readonly owner: string
  /** Set for keys other than the one that protects the resource. */
  readonly key?: string
  /** The previous owner token of an adopted lease. */
  readonly adoptedFrom?: string
  readonly fence: bigint
  /** When the acquire call began. Every lease granted before then must have a lower fencing token. */
  readonly askedAt: number
  readonly from: number
  until: number
  /** The send and completion times of each successful renewal. */
  readonly renewals: { readonly sentAt: number; readonly at: number }[]
}

/** The progress of a revocation across the servers. */
export interface Revocation {
  /** When the first server force-released the key. Mutual exclusion is not guaranteed after this. */
  freedAt: number
  /** For each server, when it last force-released or revoked the lease. */
  readonly at: Map<string, number>
}

/** A write that reached the resource. */
export interface Write {
  readonly at: number
  readonly who: string
  readonly fence: bigint
  /** The number that this write appends to the resource's list. */
  readonly id: number
  readonly outcome: 'accepted' | 'refused'
}

/** One timeline entry. */
export interface Moment {
  readonly at: number
  readonly who: string
  readonly what: string
  /** The injected fault, if this entry describes one. */
  readonly incident?: Pick<Incident, 'what' | 'number' | 'isPermanent'>
}

export class History {
  readonly holds: Hold[] = []
  readonly writes: Write[] = []
  /** The leases that were lost, with the reason reported to the holder. */
  readonly losses: { readonly at: number; readonly who: string; readonly reason: string; readonly fence: bigint }[] = []
  /** The runs of slots and the adoptions, none of which may be repeated. */
  readonly uniqueActions: { readonly at: number; readonly who: string; readonly action: string }[] = []
  /** The times at which a server that keeps no data crashed. */
  readonly dataLosses: number[] = []
  /** The tokens of detached leases that no client has received yet. */
  readonly handoffs: { readonly token: string; readonly owner: string }[] = []
  /** Revocations, by owner token. */
  readonly taken = new Map<string, Revocation>()
  /**
   * Owners that received a grant through a duplicated request, so that a server had a grant unknown to the client. The
   * `revoked` check skips them, because a revocation may have removed only that grant.
   */
  readonly grantedUnknown = new Set<string>()
  /** The timeline. It is empty unless recording was requested. */
  readonly moments: Moment[] = []
  readonly #keepsMoments: boolean
  #hash = 0x811c9dc5

  constructor(keepsMoments: boolean) {
    this.#keepsMoments = keepsMoments
  }

  /** Adds an event to the fingerprint and, if recording, to the timeline. The text is not part of the fingerprint. */
  note(at: number, who: string, code: number, what: () => string, incident?: Moment['incident']): void {
    this.#mix(Math.round(at * 1000))
    this.#mix(code)
    this.#mix(who.charCodeAt(who.length - 1))
    if (this.#keepsMoments) this.moments.push({ at, who, what: what(), ...(incident && { incident }) })
  }

  /** A hash of the time, type and actor of every event. Runs of the same schedule have the same fingerprint. */
  get fingerprint(): number {
    return this.#hash >>> 0
  }

  #mix(value: number): void {
    this.#hash = Math.imul(this.#hash ^ (value & 0xffff_ffff), 0x01000193)
    this.#hash ^= this.#hash >>> 15
  }
}
