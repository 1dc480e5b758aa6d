/** Applies the `LayoutGate` to a whole quorum: one member can show a conflict, while the others form a majority. */
import type { AcquireOutcome, Claim } from '../../store.js'
import { within } from '../../util/within.js'
import { LayoutGate } from '../shared/layout-gate.js'
import { rosterKeeperOf } from '../shared/roster.js'
import type { QuorumContext } from './context.js'
import { fanOut } from './fan-out.js'
import type { Member } from './member.js'
import { noMajorityError } from './votes.js'

/** A member that hangs delays the first lease by this much. Voting must still fit into the rest of the call. */
const LATE_MEMBER_WAIT = { maxMs: 500, perRemainingTime: 3 }

export class QuorumLayoutCheck {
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

  /**
   * Follows the first round of probes. Returns the refusal, or else the outcome of `attempt`. The call times out at
   * `deadline`.
   */
  async check(claim: Claim, deadline: number, attempt: () => Promise<AcquireOutcome>): Promise<AcquireOutcome> {
    const { members, environment } = this.#context
    const timeoutMs = this.#context.timeoutMs(claim.ttlMs)
    // An attempt would let members vote as they connect, before their records have been compared.
    if (members.all.filter(({ server }) => server).length < members.majority) await this.#reachMajority(timeoutMs)
    const late = this.#redis.filter(needsProbe)
    if (late.length > 0) {
      const shareMs = Math.max(deadline - environment.clock.now(), 0) / LATE_MEMBER_WAIT.perRemainingTime
      const waitMs = Math.min(timeoutMs, LATE_MEMBER_WAIT.maxMs, shareMs)
      await within(environment.clock, waitMs, Promise.allSettled(late.map((member) => member.probe())))
    }
    const conflicts = this.#redis.flatMap(({ server }) => (server && rosterKeeperOf(server)?.conflicts()) ?? [])
    return this.#layout.decide(claim, conflicts, environment.clock.now()) ?? attempt()
  }

  /** Reports an outage when an attempt would: after one member timeout, or two if no majority responds in the first. */
  async #reachMajority(timeoutMs: number, isLast = false): Promise<void> {
    const probe = async (member: Member) => member.server ?? member.probe()
    const isReached = await fanOut(this.#context, this.#context.members.all, timeoutMs, probe, (replies) => {
      const { values, failures, majority } = replies
      if (values.length >= majority) return true
      if (!replies.isFinal) return undefined
      if (!isLast && values.length + failures < majority) return false
      const reports = replies.reports(() => 'connected')
      throw noMajorityError(reports, majority, 'none')
    })
    if (!isReached) await this.#reachMajority(timeoutMs, true)
  }
}

const needsProbe = ({ server }: Member): boolean => !server || rosterKeeperOf(server)?.hasOutdatedConflict === true
