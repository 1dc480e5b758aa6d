/** Applies the `LayoutGate` to a whole quorum: one member can show a conflict, while the others form a majority. */
import type { AcquireOutcome, CallOptions, Claim } from '../../store.js'
import { within } from '../../util/within.js'
import { LayoutGate } from '../shared/layout-gate.js'
import { rosterKeeperOf } from '../shared/roster.js'
import type { QuorumContext } from './context.js'
import type { Member } from './member.js'

/** A member that hangs delays the first lease by this much. Connecting and voting must fit into the same call. */
const LATE_MEMBER_WAIT = { maxMs: 500, perCallTimeout: 3 }

export class Admission {
  readonly #context: QuorumContext
  readonly #redis: readonly Member[]
  readonly #layout = new LayoutGate()
  #hasMissedMajority = false

  constructor(context: QuorumContext) {
    this.#context = context
    this.#redis = context.members.all.filter(({ store }) => store.name === 'redis')
  }

  get redisMembers(): number {
    return this.#redis.length
  }

  /** Whether the claim can do without `check()`. */
  admits(claim: Claim): boolean {
    return this.#redis.length === 0 || this.#layout.isOpenFor(claim)
  }

  /** Follows the first round of probes. Returns the refusal, or else the outcome of `attempt`. */
  async check(claim: Claim, call: CallOptions, attempt: () => Promise<AcquireOutcome>): Promise<AcquireOutcome> {
    const { members, environment } = this.#context
    const hasMajority = () => members.all.filter(({ server }) => server).length >= members.majority
    // An attempt also admits the members that have come back since the first round, so their records are needed first.
    const late = hasMajority() ? this.#redis.filter(needsProbe) : this.#hasMissedMajority ? members.all : []
    if (late.length > 0) {
      const shareMs = (call.timeoutMs ?? Number.POSITIVE_INFINITY) / LATE_MEMBER_WAIT.perCallTimeout
      const waitMs = Math.min(this.#context.timeoutMs(claim.ttlMs), LATE_MEMBER_WAIT.maxMs, shareMs)
      await within(environment.clock, waitMs, Promise.allSettled(late.map((member) => member.probe())))
    }
    if (hasMajority()) {
      const conflicts = this.#redis.flatMap(({ server }) => (server && rosterKeeperOf(server)?.conflicts()) ?? [])
      return this.#layout.decide(claim, conflicts, environment.clock.now()) ?? attempt()
    }
    this.#hasMissedMajority = true
    // The attempt reports the outage. If that ends meanwhile, a process that has had a lease must not be refused later.
    const outcome = await attempt()
    if (outcome.kind === 'granted') this.#layout.decide(claim, [], environment.clock.now())
    return outcome
  }
}

const needsProbe = ({ server, error }: Member): boolean =>
  server ? rosterKeeperOf(server)?.hasOutdatedConflict === true : error === null
