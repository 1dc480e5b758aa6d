import type { LeasesOptions } from '../../../src/core/options.js'
import type { Store } from '../../../src/store.js'
import type { Moment } from '../history.js'

/** A reproducible experiment that tests one claim about Redlock or holdfast. */
export interface Scenario {
  /** The name to pass to `holdfast simulate --scenario`. */
  readonly name: string
  /** A paraphrase of the claim, with its author. */
  readonly claim: string
  /** A description of the experiment. */
  readonly experiment: string
  /** The expected value of {@link Finding.outcome}. */
  readonly expected: string
  run(tampering?: Tampering): Promise<Finding>
}

/** The outcome of a scenario, with its timeline. */
export interface Finding {
  /** A description of the measured result. */
  readonly outcome: string
  /** The timeline of the run. */
  readonly moments: readonly Moment[]
}

/** Overrides that disable a safeguard, so that a test can show that the outcome depends on it. */
export interface Tampering {
  /** The restart grace period of every server, in ms. */
  readonly silenceMs?: number
  /** Wraps each connection from a process to a server. */
  readonly member?: (store: Store) => Store
  /** Options that apply to every lease. */
  readonly leases?: LeasesOptions
}
