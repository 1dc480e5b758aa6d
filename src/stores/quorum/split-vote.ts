import type { Timer } from '../../runtime/environment.js'
import type { Holding } from '../../store.js'
import type { QuorumContext } from './context.js'
import { STRAGGLER_GRACE } from './fan-out.js'
import type { Member } from './member.js'
import type { VoteRequests } from './vote-requests.js'
import type { Votes } from './votes.js'

/** The retry delay doubles from 1 ms to this, and is then reduced by a random part of up to a half. */
const MAX_RETRY_DELAY_MS = 64
/**
 * The age at which a rival's lease counts as lasting. A rival that is still collecting its votes is younger than one
 * member timeout, so it is slightly more than that.
 */
const LASTING = { timeouts: 1.1, maxMs: 550 }
/** A caller whose wait is about to end applies the same rules sooner, so that one such contender can still win. */
const HURRIED = { shareOfWait: 1 / 3, minMs: 20, retries: 4 }

export interface Contender {
  readonly votes: Votes
  readonly requests: VoteRequests
  /** The key's arbiter, if it was selected from all members, so that other contenders select the same one. */
  readonly arbiter: Member | undefined
  readonly label: string | undefined
  readonly startedAt: number
  readonly timeoutMs: number
  /** A waiter stays for a shorter time, because it makes another attempt if every contender gives up. */
  readonly isWaiter: boolean
  /** What remains of the caller's wait. It is infinite for a caller that does not wait, which needs a verdict. */
  readonly waitMs: number
  /** Called when the verdict may have changed. */
  onChange(): void
}

/** What is known about the lease for which a member refused. */
interface Rival {
  /** `null` if the key was just released or is reserved for a waiter, or if the member could not be inspected. */
  readonly holding: Holding | null
  /** When it was first and last seen, in running time. */
  readonly firstSeenAt: number
  readonly lastSeenAt: number
  readonly ageMs: number
  /** The lease was not yet lasting when this attempt began. */
  readonly isContender: boolean
}

interface RankedRival extends Rival {
  /** Its fencing token is lower than those of all this attempt's votes. */
  readonly isEarlier: boolean
}

/**
 * - `held`: another owner has a majority, and stays.
 * - `give-way`: another owner comes first. Contenders cannot all conclude this of each other.
 * - `give-up`: the attempt cannot win, but its rivals may be giving up too.
 */
export type Verdict = 'stay' | 'held' | 'give-way' | 'give-up'

/** Members do not reveal owner tokens, and processes can share a label, so the fencing tokens must match too. */
const isSameLease = ({ holding: a }: Rival, { holding: b }: Rival): boolean =>
  a !== null && a.fence === b?.fence && a.label === b.label

/** The winner of a split vote has different tokens. Among leases that were old from the start, the label is enough. */
const isSameOwner = (a: Rival, b: Rival): boolean =>
  isSameLease(a, b) || (!a.isContender && !b.isContender && a.holding?.label === b.holding?.label)

/**
 * Resolves an attempt that has some votes, while other owners have the ones that it lacks. A refusal does not say
 * whether that owner holds the key or is another contender, which may be about to give up. So the attempt keeps its
 * votes and asks again, and gives way only to a lease that lasts. Between contenders that both stay, the lower fencing
 * token wins; all of them see the same tokens, even if they reach different members or select different arbiters.
 * "Split votes" in `docs/internals/stores/quorum.md` lists the rules and their reasons.
 */
export class SplitVote {
  /** How long the attempt may continue without a verdict. */
  readonly limitMs: number
  readonly #context: QuorumContext
  readonly #contender: Contender
  /** The age from which a lease is lasting. */
  readonly #ageMs: number
  /** The same without the allowance for a silent member. The other delays are derived from it. */
  readonly #paceMs: number
  readonly #maxRetryDelayMs: number
  readonly #rivals = new Map<Member, Rival>()
  /** The sum of the retry delays. It leaves out pauses, which may have kept a rival on this host from reacting. */
  #runningMs = 0
  /** A bit set of the members with a repeated request in flight. */
  #asking = 0
  #timer: Timer | undefined

  constructor(context: QuorumContext, contender: Contender) {
    const { timeoutMs, isWaiter, waitMs } = contender
    this.#context = context
    this.#contender = contender
    const { all, patienceMs } = context.members
    const lastingMs = Math.min(timeoutMs * LASTING.timeouts, LASTING.maxMs)
    const hurriedMs = Math.max(waitMs * HURRIED.shareOfWait, HURRIED.minMs + patienceMs / 2)
    // A rival may wait for a silent member before it gives way.
    const silenceMs = contender.votes.countExpected(all) > 0 ? Math.max(STRAGGLER_GRACE.ms, patienceMs) : 0
    this.#ageMs = Math.min(lastingMs, hurriedMs + silenceMs)
    this.#paceMs = Math.min(lastingMs, hurriedMs)
    this.#maxRetryDelayMs = Math.min(MAX_RETRY_DELAY_MS, hurriedMs / HURRIED.retries)
    const decidedMs = this.#ageMs + this.#reactionMs
    const usualMs = isWaiter ? Math.max(decidedMs, timeoutMs) : decidedMs + 2 * timeoutMs
    this.limitMs = Math.min(usualMs, Math.max(waitMs - this.handoverMs, decidedMs))
    this.#schedule(1)
  }

  /** Whether this attempt's votes are old enough for a rival to give way to them. */
  get isLate(): boolean {
    return this.#context.environment.clock.now() - this.#contender.startedAt >= this.#ageMs
  }

  /** A member that refused and has waiters, which have therefore selected it as their arbiter. */
  get otherQueue(): Member | undefined {
    return [...this.#rivals].find(([, { holding }]) => holding?.waiters?.length)?.[0]
  }

  onVote(member: Member): void {
    this.#asking &= ~member.bit
  }

  /** How long a rival needs to take the votes that this attempt releases. A caller in a loop would take them back. */
  get handoverMs(): number {
    return Math.min(MAX_RETRY_DELAY_MS, this.#paceMs) + this.#context.members.patienceMs / 2
  }

  verdict(): Verdict {
    const { all, majority } = this.#context.members
    const { votes, timeoutMs, arbiter } = this.#contender
    const missing = majority - votes.granted - votes.countExpected(all)
    if (missing <= 0) return 'stay'
    if (this.#isWaitingForHolder) return this.#runningMs >= timeoutMs ? 'held' : 'stay'
    const refusers = this.#refusers()
    const rivals = refusers.flatMap((member) => {
      const rival = this.#rivals.get(member)
      return rival ? [{ ...rival, isEarlier: this.#isEarlier(member, rival) }] : []
    })
    const hasMajority = (one: Rival, ageMs = 0) =>
      rivals.filter((rival) => isSameOwner(rival, one) && rival.ageMs >= ageMs).length >= majority
    // A rival's last requests can complete a majority after it has given way. Only the arbiter's choice never gives way
    // before this attempt is late.
    const chosen = arbiter && refusers.includes(arbiter) && !this.isLate ? this.#rivals.get(arbiter) : undefined
    if (chosen && hasMajority(chosen)) return 'held'
    const isBlockedBy = (isLost: (rival: RankedRival) => boolean) =>
      refusers.length - rivals.filter(isLost).length < missing
    // Among several rivals, one may have left at the start, with a release that is still on its way.
    if (rivals.some((one) => isBlockedBy((rival) => isSameOwner(rival, one) && this.#hasPrecedence(rival))))
      return 'give-way'
    // Other owners can keep a majority busy with short leases, none of which lasts.
    const isBusy = refusers.length >= majority && this.#runningMs >= this.#ageMs + this.#reactionMs
    const isStuck = isBlockedBy(
      (rival) => this.#hasPrecedence(rival) || this.#hasStayed(rival) || this.#isKept(rival, rivals),
    )
    if (!isBusy && !isStuck) return 'stay'
    if (rivals.some((rival) => hasMajority(rival, this.#ageMs + this.#reactionMs / 2))) return 'held'
    // Old leases need none of this attempt's votes, so it can wait for a distant member that may show their majority.
    const unheard = refusers.length - rivals.length + votes.countExpected(all)
    const mayBeHeld = unheard > 0 && rivals.length + unheard >= majority && !rivals.some((rival) => rival.isContender)
    return mayBeHeld && !this.#contender.isWaiter ? 'stay' : 'give-up'
  }

  stop(): void {
    this.#timer?.cancel()
  }

  /** A waiter that a majority refuses is probably next after the holder, so it keeps its place for a while. */
  get #isWaitingForHolder(): boolean {
    return this.#contender.isWaiter && this.#contender.votes.count('held') >= this.#context.members.majority
  }

  /** Returns whether the lease has a queue behind it, or lasts and either comes first or is no contender's. */
  #hasPrecedence({ holding, isEarlier, isContender, ageMs }: RankedRival): boolean {
    // The member will pass its vote from waiter to waiter. Waiters ignore queues, as theirs may be at another member.
    if (holding?.waiters?.length && !this.#contender.isWaiter) return true
    return isEarlier ? ageMs >= this.#ageMs : !isContender && ageMs >= this.#ageMs + this.#reactionMs
  }

  /** Returns whether a contender with a higher token should have given way by now. */
  #hasStayed({ isEarlier, isContender, firstSeenAt, lastSeenAt }: RankedRival): boolean {
    // It starts to give way once this attempt's own votes are lasting.
    const stayedMs = lastSeenAt - Math.max(firstSeenAt, this.#ageMs)
    return !isEarlier && isContender && stayedMs >= Math.max(this.#reactionMs, this.#contender.timeoutMs)
  }

  /**
   * Returns whether the lease has the label of a contender that comes first, and so keeps all its votes. If that one
   * has heard only of a later vote, it is about to give way, which is worth a short wait.
   */
  #isKept({ holding, isEarlier }: RankedRival, rivals: readonly RankedRival[]): boolean {
    // A label that this attempt has too is shared, and identifies nobody.
    if (holding?.label === this.#contender.label) return false
    const waitMs = this.#ageMs + (isEarlier ? 0 : this.#reactionMs / 2)
    return rivals.some(
      (other) =>
        other.holding?.label === holding?.label && other.isEarlier && other.isContender && other.ageMs >= waitMs,
    )
  }

  /** How long a rival with a higher token may need to notice that it must give way, and to release. */
  get #reactionMs(): number {
    return Math.max(this.#paceMs * 0.8, this.#context.members.patienceMs / 2)
  }

  #schedule(limitMs: number): void {
    const { clock, random } = this.#context.environment
    const delayMs = limitMs * (1 - random.next() / 2)
    this.#timer = clock.timer(delayMs, () => {
      this.#runningMs += delayMs
      this.#schedule(Math.min(2 * limitMs, this.#maxRetryDelayMs))
      for (const member of this.#refusers()) {
        if (!(this.#asking & member.bit)) this.#contender.requests.repeat(member)
        this.#asking |= member.bit
        // The first inspection finds an established holder. A new lease needs time to become one.
        if (!this.#isWaitingForHolder && (limitMs === 1 || limitMs >= this.#ageMs / 16)) void this.#inspect(member)
      }
    })
  }

  async #inspect(member: Member): Promise<void> {
    const now = this.#runningMs
    const holding = await this.#contender.requests.inspect(member).catch(() => null)
    const previous = this.#rivals.get(member)
    const known = previous?.holding?.fence === holding?.fence ? previous : undefined
    const firstSeenAt = known?.firstSeenAt ?? now
    const ageMs = holding?.heldForMs ?? now - firstSeenAt
    const elapsedMs = this.#context.environment.clock.now() - this.#contender.startedAt
    const isContender = known?.isContender ?? ageMs - elapsedMs < this.#ageMs
    this.#rivals.set(member, { holding, firstSeenAt, lastSeenAt: now, ageMs, isContender })
    this.#contender.onChange()
  }

  /** Compares a rival with each of this attempt's grants, by fencing token, then by label, then by server. */
  #isEarlier(at: Member, { holding }: Rival): boolean {
    if (holding?.state !== 'held') return true
    return this.#context.members.all.every((member) => {
      const vote = this.#contender.votes.get(member)
      if (vote?.kind !== 'granted') return true
      if (holding.fence !== vote.fence) return holding.fence < vote.fence
      const [{ label: theirs = '' }, { label: ours = '' }] = [holding, this.#contender]
      return theirs === ours ? at.id < member.id : theirs < ours
    })
  }

  #refusers(): Member[] {
    return this.#context.members.all.filter((member) => this.#contender.votes.get(member)?.kind === 'held')
  }
}
