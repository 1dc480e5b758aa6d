/** Applies the `LayoutGate` to a whole quorum: one member can show a conflict, while the others form a majority. */
import type { AcquireOutcome, CallOptions, Claim } from '../../store.js'
import { within } from '../../util/within.js'
import { LayoutGate } from '../shared/layout-gate.js'
import { rosterKeeperOf } from '../shared/roster.js'
import type { QuorumContext } from './context.js'
import { fanOut } from './fan-out.js'
import type { Member } from './member.js'
import { noMajorityError } from './votes.js'

/** A member that hangs delays the first lease by this much. Connecting and voting must fit into the same call. */
const LATE_MEMBER_WAIT = { maxMs: 500, perCallTimeout: 3 }

export class Admission {
  readonly #context: QuorumContext
  readonly #redis: readonly Member[]
  readonly #layout = new LayoutGate()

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
    const timeoutMs = this.#context.timeoutMs(claim.ttlMs)
    // An attempt would let members vote as they connect, before their records have been compared.
    if (members.all.filter(({ server }) => server).length < members.majority) await this.#reachMajority(timeoutMs)
    const late = this.#redis.filter(needsProbe)
    if (late.length > 0) {
      const shareMs = (call.timeoutMs ?? Number.POSITIVE_INFINITY) / LATE_MEMBER_WAIT.perCallTimeout
      const waitMs = Math.min(timeoutMs, LATE_MEMBER_WAIT.maxMs, shareMs)
      await within(environment.clock, waitMs, Promise.allSettled(late.map((member) => member.probe())))
    }
    const conflicts = this.#redis.flatMap(({ server }) => (server && rosterKeeperOf(server)?.conflicts()) ?? [])
    return this.#layout.decide(claim, conflicts, environment.clock.now()) ?? attempt()
  }

  /** Waits for two member timeouts, as an attempt does, and then reports the outage. */
  #reachMajority(timeoutMs: number): Promise<boolean> {
    const probe = async (member: Member) => member.server ?? member.probe()
    return fanOut(this.#context, this.#context.members.all, 2 * timeoutMs, probe, (replies) => {
      if (replies.values.length >= replies.majority) return true
      if (!replies.isFinal) return undefined
      const reports = replies.reports(() => 'connected')
      throw noMajorityError(reports, replies.majority, 'none')
    })
  }
}

const needsProbe = ({ server }: Member): boolean => !server || rosterKeeperOf(server)?.hasOutdatedConflict === true
