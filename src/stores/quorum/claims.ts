import { StoreError } from '../../errors.js'
import type { CallOptions, Cancellation, Claim } from '../../store.js'
import { CallContext, cancellationOf } from '../../util/cancellation.js'
import type { Vote } from './ballot.js'
import type { Board } from './board.js'
import { type Member, mayStand } from './member.js'
import type { Tenure } from './tenure.js'

/** One for all: to make one takes longer than all the rest of losing. */
const DECIDED = new DOMException('The attempt is decided', 'AbortError')

/** The claims that one attempt sends to the members, and what becomes of each, also when the attempt is long decided. */
export class Claims {
  readonly call = new CallContext()
  readonly #board: Board
  readonly #tenure: Tenure
  readonly #claim: Claim
  readonly #caller: Cancellation
  readonly #voted: (member: Member, vote: Vote) => void
  readonly #cancel = () => this.call.abort(this.#caller.reason)
  /** The owner had the key when this attempt began: it asks for what is its own. */
  readonly #wasWon: boolean
  #pending = 0
  #onLast: (() => void) | undefined

  constructor(
    board: Board,
    tenure: Tenure,
    claim: Claim,
    caller: CallOptions,
    voted: (member: Member, vote: Vote) => void,
  ) {
    this.#board = board
    this.#tenure = tenure
    this.#wasWon = tenure.isWon
    this.#claim = claim
    this.#voted = voted
    this.#caller = cancellationOf(caller)
    this.#caller.addEventListener('abort', this.#cancel)
  }

  send(member: Member, queue = false): void {
    this.#pending++
    this.#tenure.asks(member)
    const claim = queue ? { ...this.#claim, queue } : this.#claim
    const answered = (vote: Vote) => this.#answered(member, vote)
    const failed = (error: unknown) => answered({ kind: 'failed', error })
    const ask = () => {
      // Won meanwhile, by this attempt or by a later one: a claim sent now could bring back what has been taken away since.
      if (this.#tenure.isWon && !this.#wasWon)
        return queueMicrotask(() => failed(new StoreError('won without it', 'none')))
      member.call(this.call, (store) => store.acquire(claim, this.call), answered, failed)
    }
    if (member.server) ask()
    else this.#board.members.admit(member).then(ask, failed)
  }

  /** It is decided. */
  end(): void {
    this.#caller.removeEventListener('abort', this.#cancel)
  }

  /**
   * It is lost: what was not sent never is. A claim on its way may be overtaken by the release that was meant for it: whoever closes the store waits
   * for its answer, and for another release.
   */
  abandon(): void {
    this.call.abort(DECIDED)
    if (this.#pending === 0) return
    const last = new Promise<void>((resolve) => {
      this.#onLast = resolve
    })
    this.#board.inBackground(last)
  }

  #answered(member: Member, vote: Vote): void {
    this.#pending--
    if (vote.kind === 'granted') {
      if (this.#tenure.isSpent) this.#board.giveBack(member, this.#tenure)
      else this.#tenure.granted(member, vote.fence)
    } else if (vote.kind === 'failed') {
      if (!mayStand(vote.error)) this.#tenure.unasked(member)
    } else if (vote.kind !== 'held' || !vote.queued) this.#tenure.hasNothingAt(member)
    if (this.#pending === 0) this.#onLast?.()
    this.#voted(member, vote)
  }
}
