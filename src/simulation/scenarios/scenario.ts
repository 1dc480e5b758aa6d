import type { LeasesOptions } from '../../core/options.js'
import type { Store } from '../../store.js'
import type { Moment } from '../history.js'

/** One disputed claim as an experiment that anyone can run. */
export interface Scenario {
  /** For `holdfast simulate --scenario`: words joined by hyphens. */
  readonly name: string
  /** Who said it, and what, in one or two sentences of ours. */
  readonly claim: string
  /** What is done, in one sentence. */
  readonly experiment: string
  /** What comes out of it, if we are right: the same words as in {@link Finding.outcome}. */
  readonly expected: string
  run(tampering?: Tampering): Promise<Finding>
}

export interface Finding {
  /** What came out, in one sentence that depends on what was measured. */
  readonly outcome: string
  /** What happened, for a timeline. */
  readonly moments: readonly Moment[]
}

/** What a test puts in the place of a guard, to see that the outcome depends on it. */
export interface Tampering {
  /** For how long a server grants nothing after a restart without its memory. */
  readonly silenceMs?: number
  /** Stands between each process and each server. */
  readonly member?: (store: Store) => Store
  /** Options of all leases. */
  readonly leases?: LeasesOptions
}
