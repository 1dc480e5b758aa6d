import { StoreError } from '../../errors.js'
import type { Timer } from '../../runtime/environment.js'
import type { AcquireOutcome, CallOptions, Claim } from '../../store.js'
import { Ballot, type Vote } from './ballot.js'
import type { Board } from './board.js'
import { isLeftOver, tieBreaker } from './chair.js'
import { Claims } from './claims.js'
import type { Member } from './member.js'
import { nextStep, type Standing } from './next-step.js'
import type { Tenure } from './tenure.js'
import { larger, verdictOf, without } from './verdict.js'
import { writeBack } from './write-back.js'

/** Where the others have decided, the chair is waited for so long, in round trips and some ms. */
const PATIENCE = { trips: 20, ms: 10 }
const MAX_PAUSE_MS = 32

/**
 * One attempt at the key: asks the members, decides as soon as it is decided, and leaves nothing behind when it loses.
 * This is Redlock (https://redis.io/docs/latest/develop/clients/patterns/distributed-locks/) with two things added: the largest fence of the majority is
 * written back before anybody is told of it, and one member, the chair, decides between those who come at once. Steps and proof: `docs/stores/quorum.md`.
 */
export class Bid {
  readonly #board: Board
  readonly #claim: Claim
  readonly #claims: Claims
  readonly #tenure: Tenure
  /** Wants a place in line. */
  readonly #queues: boolean
  #chair: Member
  readonly #votes = new Ballot()
  /** Decided, but for the fence. */
  #isRaising = false
  #startedAt = 0
  /** Time is up: who has not answered by now has no vote. */
  #isOver = false
  /** Others came in the same moment, and some members say nothing: it has the chair, and goes on without those. */
  #isSplit = false
  #isDone = false
  #end: Timer | undefined
  #pause: Timer | undefined
  #patience: Timer | undefined
  /** Until when it is worth to wait for the chair. */
  #until: number | undefined
  #repeats = 0
  #chairHas: Standing['chairHas']
  #resolve: (outcome: AcquireOutcome) => void = () => {}
  #reject: (error: unknown) => void = () => {}

  constructor(board: Board, claim: Claim, call: CallOptions) {
    this.#board = board
    this.#tenure = board.begin(claim)
    this.#chair = this.#tenure.place ?? board.members.chairOf(claim.key)
    const floor = board.isFenced ? board.members.propose() : 0n
    this.#queues = claim.queue
    this.#claim = { ...claim, queue: false, fenceFloor: claim.fenceFloor > floor ? claim.fenceFloor : floor }
    this.#claims = new Claims(board, this.#tenure, this.#claim, call, (member, vote) => this.#voted(member, vote))
  }

  run(): Promise<AcquireOutcome> {
    this.#tenure.latest = this
    this.#startedAt = this.#now()
    return new Promise((resolve, reject) => {
      this.#resolve = resolve
      this.#reject = reject
      this.#limit()
      // Those who wait ask the chair alone, until it is their turn there: no herd, and no votes for nobody.
      const waits = this.#tenure.place !== null || (this.#queues && this.#board.isWaitedFor(this.#claim))
      if (waits) this.#ask(this.#chair, this.#queues)
      else this.#askOthers()
    })
  }

  #askOthers(): void {
    for (const member of this.#board.members.all) if (this.#votes.of(member) === undefined) this.#ask(member)
  }

  #ask(member: Member, queue = false): void {
    this.#votes.set(member, null)
    this.#claims.send(member, queue)
  }

  #voted(member: Member, vote: Vote): void {
    if (this.#isDone) return
    this.#votes.set(member, member.excluded === null ? vote : without(member, vote))
    this.#judge()
  }

  #judge(): void {
    if (this.#isRaising) return
    const standing = {
      members: this.#board.members,
      votes: this.#votes,
      chair: this.#chair,
      isOver: this.#isOver,
      isSplit: this.#isSplit,
      chairHas: this.#chairHas,
    }
    switch (nextStep(standing)) {
      case 'wait':
        return
      case 'ask the others':
        this.#limit()
        return this.#askOthers()
      case 'wait for the chair':
        return this.#isWorthIt() ? undefined : this.#raise()
      case 'take it':
        return this.#raise()
      case 'ask again':
        return this.#repeat()
      case 'look at the chair':
        return this.#look()
      case 'time is up':
        return this.#isLeftWithChair() ? this.#repeat() : this.#lose()
      case 'lose':
        return this.#lose()
    }
  }

  /** Whom the chair granted it has time once more, in which the others give back. */
  #isLeftWithChair(): boolean {
    const chair = this.#isSplit ? null : tieBreaker(this.#board, this.#votes, this.#chair, this.#claim)
    if (!chair) return false
    this.#chair = chair
    this.#isSplit = true
    this.#limit(true)
    return true
  }

  #look(): void {
    this.#chairHas = 'something'
    void isLeftOver(this.#board, this.#chair, this.#claim, this.#claims.call).then((isOver) => {
      this.#chairHas = isOver ? 'nothing' : 'a lease'
      if (!this.#isDone) this.#judge()
    })
  }

  /** What others hold without the chair they are about to give back, as soon as they get to it: it is asked for again until time is up. */
  #repeat(): void {
    if (this.#pause) return
    const ms = Math.min(2 ** this.#repeats++, MAX_PAUSE_MS)
    this.#pause = this.#board.environment.clock.timer(ms, () => {
      this.#pause = undefined
      for (const member of this.#board.members.all)
        if (!this.#isDone && this.#votes.of(member)?.kind === 'held') this.#ask(member)
    })
  }

  /** A little longer than the answers that we have took to come. */
  #isWorthIt(): boolean {
    const now = this.#now()
    if (this.#until === undefined) {
      const ms = PATIENCE.ms + PATIENCE.trips * (now - this.#startedAt)
      this.#until = now + Math.min(ms, this.#board.patienceMs(this.#claim.ttlMs) / 2)
      this.#patience = this.#replyTimer(this.#until - now, () => {
        this.#chair.isSilent ||= this.#votes.of(this.#chair) === null
        this.#judge()
      })
    }
    return !this.#isOver && now < this.#until
  }

  /** A majority grants. Before anybody is told, a majority must know the largest of its fences. */
  #raise(): void {
    const { all, need } = this.#board.members
    const mine = all.filter((member) => this.#votes.of(member)?.kind === 'granted')
    const fenceAt = (member: Member) => this.#tenure.fenceAt(member) ?? 0n
    this.#tenure.fence ??= this.#board.isFenced ? mine.map(fenceAt).reduce(larger) : 0n
    const { fence } = this.#tenure
    const behind = mine.filter((member) => fenceAt(member) < fence)
    const missing = need - (mine.length - behind.length)
    if (missing <= 0) return this.#win(fence, mine)
    this.#isRaising = true
    void writeBack(this.#board, this.#tenure, this.#claim, fence, behind, missing, this.#claims.call).then(
      (isKnown) => {
        if (isKnown) this.#win(fence, mine)
        else this.#lose()
      },
    )
  }

  #win(fence: bigint, mine: readonly Member[]): void {
    let ttlMs = Number.POSITIVE_INFINITY
    for (const member of mine) {
      const vote = this.#votes.of(member)
      if (vote?.kind === 'granted' && vote.ttlMs < ttlMs) ttlMs = vote.ttlMs
    }
    const now = this.#now()
    // After everything: what the members were given may be over by now.
    if (now - this.#startedAt >= ttlMs) return this.#lose()
    this.#finish()
    this.#tenure.isWon = true
    this.#tenure.place = null
    this.#tenure.endsAt = now + Math.max(ttlMs + this.#claim.lockDelayMs, this.#claim.minHoldMs)
    this.#resolve({ kind: 'granted', fence, ttlMs })
  }

  #lose(): void {
    this.#finish()
    const chaired = this.#votes.of(this.#chair)
    if (chaired?.kind === 'held' && chaired.queued) {
      this.#tenure.place = this.#chair
      return this.#resolve(chaired)
    }
    // Another question for the same owner may have won, or may yet: it needs what is there.
    const isLast = this.#tenure.latest === this && !this.#tenure.isWon
    const wasClaimed = !this.#tenure.standsNowhere
    if (isLast) {
      this.#board.letGo(this.#tenure)
      this.#claims.abandon()
    }
    try {
      const { all, need } = this.#board.members
      const verdict = verdictOf(this.#votes.entries(all), need, this.#chair, isLast && wasClaimed)
      // Who has a place in line would go on with this owner, whose place was given up just now (I4).
      if (verdict.kind === 'not-ready' && this.#tenure.place) throw new StoreError(verdict.why, 'released')
      this.#resolve(verdict)
    } catch (error) {
      this.#reject(error)
    }
  }

  #finish(): void {
    this.#isDone = true
    this.#claims.end()
    this.#end?.cancel()
    this.#pause?.cancel()
    this.#patience?.cancel()
  }

  /** From now on the members have so long to answer, and as long again where most say nothing: we may be the slow ones. */
  #limit(isSecond = false): void {
    const { members, environment } = this.#board
    this.#isOver = false
    this.#end?.cancel()
    this.#end = this.#replyTimer(this.#board.patienceMs(this.#claim.ttlMs), () => {
      // Where this process was held up, answers are waiting to be read: they come first.
      this.#end = environment.clock.timer(1, () => {
        if (!isSecond && this.#votes.asked - this.#votes.count(null) < members.need) return this.#limit(true)
        this.#isOver = true
        for (const member of members.all) member.isSilent ||= this.#votes.of(member) === null
        this.#judge()
      })
    })
  }

  #replyTimer(ms: number, callback: () => void): Timer {
    return this.#board.environment.clock.timer(ms, callback, { afterIo: true })
  }

  #now(): number {
    return this.#board.environment.clock.now()
  }
}
