import { StoreError } from '../../errors.js'
import type { AcquireOutcome, CallOptions, Cancellation, Claim, Holding } from '../../store.js'
import { CallContext, cancellationOf } from '../../util/cancellation.js'
import type { QuorumContext } from './context.js'
import type { QuorumLeaseState } from './lease-state.js'
import type { Member, MemberRequest } from './member.js'
import type { Vote } from './votes.js'

/** A shared abort reason: creating an exception costs more than the rest of a failed attempt. */
const ABANDONED = new DOMException('the acquire attempt was abandoned', 'AbortError')

export interface VoteListener {
  onVote(member: Member, vote: Vote): void
}

/** Sends an attempt's requests to the members and records each reply, even after the attempt has finished. */
export class VoteRequests implements MemberRequest<AcquireOutcome> {
  readonly call: CallContext
  readonly #context: QuorumContext
  readonly #state: QuorumLeaseState
  readonly #claim: Claim
  readonly #caller: Cancellation
  readonly #listener: VoteListener
  readonly #cancel = () => this.call.abort(this.#caller.reason)
  /** The owner already held the key when this attempt began, so the attempt is an idempotent retry. */
  readonly #wasAcquired: boolean
  /** The member whose pending request joins its wait queue. */
  #queueAt: Member | undefined

  constructor(
    context: QuorumContext,
    state: QuorumLeaseState,
    claim: Claim,
    caller: CallOptions,
    listener: VoteListener,
  ) {
    this.call = new CallContext(0, undefined, caller.waitMs)
    this.#context = context
    this.#state = state
    this.#wasAcquired = state.isAcquired
    this.#claim = claim
    this.#listener = listener
    this.#caller = cancellationOf(caller)
    this.#caller.addEventListener('abort', this.#cancel)
  }

  send(member: Member, queue = false): void {
    if (queue) this.#queueAt = member
    this.#state.requests.begin()
    this.#state.recordRequest(member)
    if (member.server) this.#dispatch(member)
    else this.#admit(member)
  }

  /**
   * Asks a member that refused once more. The request is never cancelled: it often arrives just as the key becomes
   * free and this attempt gives up, and only its reply shows whether it came after the release.
   */
  repeat(member: Member): void {
    this.#state.requests.begin()
    this.#state.recordRequest(member)
    const call = new CallContext()
    this.#dispatch(member, {
      call,
      execute: ({ store }) => store.acquire(this.#claim, call),
      onReply: (_, vote) => this.onReply(member, vote),
      onError: (_, error) => this.onError(member, error),
    })
  }

  #admit(member: Member): void {
    this.#context.members.admit(member).then(
      () => this.#dispatch(member),
      (error) => this.onError(member, error),
    )
  }

  #dispatch(member: Member, request: MemberRequest<AcquireOutcome> = this): void {
    // After a release, a request would leave a vote behind.
    // Once this attempt or a later one has won, another request could recreate a lease that was revoked since.
    const hasEnded = this.#state.isReleased || (this.#state.isAcquired && !this.#wasAcquired)
    if (hasEnded || this.#state.spent & member.bit) {
      const why = hasEnded ? 'the attempt has ended' : 'the owner token was released there'
      const error = new StoreError(`request not sent: ${why}`, 'none')
      queueMicrotask(this.onError.bind(this, member, error))
    } else member.send(request)
  }

  execute(member: Member): Promise<AcquireOutcome> {
    return member.store.acquire(member === this.#queueAt ? { ...this.#claim, queue: true } : this.#claim, this.call)
  }

  /** Reads the member's current lease on the key. */
  inspect(member: Member): Promise<Holding | null> {
    return member.request(this.call, (store) => store.inspect(this.#claim.key, this.call))
  }

  /** Stops forwarding the caller's cancellation to the requests. */
  detachCaller(): void {
    this.#caller.removeEventListener('abort', this.#cancel)
  }

  /**
   * Cancels the requests after `graceMs`. A request in flight can be overtaken by its release, and only its reply
   * triggers a second one. Closing the store waits for both.
   */
  abandon(graceMs: number): void {
    const cancel = () => this.call.abort(ABANDONED)
    const timer = graceMs > 0 ? this.#context.environment.clock.timer(graceMs, cancel) : undefined
    if (!timer) cancel()
    this.#context.background.track(this.#state.requests.whenIdle().then(() => timer?.cancel()))
  }

  onError(member: Member, error: unknown): void {
    this.onReply(member, { kind: 'failed', error })
  }

  onReply(member: Member, vote: Vote): void {
    if (member === this.#queueAt) this.#queueAt = undefined
    if (vote.kind === 'granted') this.#context.acceptGrant(member, this.#state, vote.fence)
    else if (vote.kind === 'failed') this.#state.recordFailure(member, vote.error)
    else if (vote.kind !== 'held' || !vote.queued) this.#state.recordRefusal(member)
    this.#state.requests.end()
    this.#listener.onVote(member, vote)
  }
}
