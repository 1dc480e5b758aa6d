import { StoreError } from '../../errors.js'
import type { CallOptions, HeldRef, LossReason, ReadOptions, RenewOutcome } from '../../store.js'
import type { QuorumContext } from './context.js'
import { Round } from './fan-out.js'
import type { QuorumLeaseState } from './lease-state.js'
import type { Member, MemberReport, MemberRequest } from './member.js'
import { noMajorityError } from './votes.js'

export type Lost = Extract<RenewOutcome, { kind: 'lost' }>
type Confirmation = { readonly kind: 'renewed' | 'read' | 'written' }

export const TAKEN: Lost = { kind: 'lost', reason: 'taken' }

/** If members report different reasons for a loss, the first one in this list is used. */
const REASONS: readonly LossReason[] = ['revoked', 'taken', 'session', 'missing']

/** A request that a member confirms only if it still has its grant: a renewal, a record access or an adoption. */
export interface HolderOperation<T> {
  /** A bit set of the members to contact. */
  readonly targets: number
  /** Whether to give the remaining members a grace period after a majority has confirmed. */
  readonly awaitsAll: boolean
  send(member: Member): Promise<T | Lost>
  /** Returns true if a confirmation concerns a different grant than the request did. */
  isOtherGrant?(member: Member, confirmation: T): boolean
  /** Builds the result from the confirmations of a majority. */
  combine(confirmations: readonly T[]): T
}

/** Succeeds if a majority confirms the operation, and reports a loss if too many members refuse for one to remain. */
export function confirmByMajority<T extends Confirmation>(
  context: QuorumContext,
  state: QuorumLeaseState,
  held: HeldRef,
  call: CallOptions,
  operation: HolderOperation<T>,
): Promise<T | Lost> {
  if (state.fence !== held.fence) return Promise.resolve(TAKEN)
  const now = context.environment.clock.now()
  // A majority ends the wait early, so the doubled timeout costs nothing unless members fail.
  return new HolderRound(context, state, call, operation, now).run(2 * context.timeoutMs(held.ttlMs), now)
}

class HolderRound<T extends Confirmation> extends Round<T | Lost, T | Lost> implements MemberRequest<T | Lost> {
  readonly call: ReadOptions
  readonly #all: readonly Member[]
  readonly #state: QuorumLeaseState
  readonly #operation: HolderOperation<T>
  readonly #repairAfter: number
  readonly #confirmations: T[] = []
  #confirmedBy = 0
  #losses = 0

  constructor(
    { members }: QuorumContext,
    state: QuorumLeaseState,
    call: CallOptions,
    operation: HolderOperation<T>,
    now: number,
  ) {
    super(members, members.select(operation.targets))
    this.call = call
    this.#all = members.all
    this.#state = state
    this.#operation = operation
    // A member that lost the lease may have received a revocation that is still in flight to the others, so do not
    // reacquire there for one TTL. If renewals succeed for that long, the cause was a clock jump or data loss.
    this.#repairAfter = now + state.claim.ttlMs
  }

  protected request(member: Member): void {
    member.send(this)
  }

  execute(member: Member): Promise<T | Lost> {
    return this.#operation.send(member)
  }

  override onReply(member: Member, reply: T | Lost): void {
    if (reply.kind === 'lost') return this.#onLoss(member, reply)
    if (this.#operation.isOtherGrant?.(member, reply)) return this.#onLoss(member, TAKEN)
    // A member with a skewed clock has no vote, because correcting its clock could expire the lease.
    if (member.exclusionReason !== null) return this.onError(member, new StoreError(member.exclusionReason, 'unknown'))
    this.#confirmations.push(reply)
    this.#confirmedBy |= member.bit
    super.onReply(member, reply)
  }

  #onLoss(member: Member, loss: Lost): void {
    this.#losses++
    this.#state.recordLoss(member, this.#repairAfter)
    super.onReply(member, loss)
  }

  protected isEnough(): boolean {
    return this.#confirmations.length >= this.majority
  }

  protected decide(): T | Lost | undefined {
    if (this.isEnough()) {
      if (this.#operation.awaitsAll && !this.isFinal) return undefined
      // Answers that came with the grants do not rule out a successor, but the holder has seen these members' values.
      this.#state.markVerified(this.call.sinceGrantTo ? this.#confirmedBy : this.#operation.targets)
      return this.#operation.combine(this.#confirmations)
    }
    // The remaining members cannot form a majority, whatever they reply.
    if (this.members.length - this.#losses < this.majority) {
      const reasons = this.values.flatMap((value) => (value.kind === 'lost' ? [value.reason] : []))
      return { kind: 'lost', reason: REASONS.find((reason) => reasons.includes(reason)) ?? 'missing' }
    }
    if (!this.isFinal) return undefined
    const reports = new Map(this.reports(({ kind }) => kind))
    const all = this.#all.map((member): MemberReport => [member, reports.get(member) ?? 'does not have the lease'])
    throw noMajorityError(all, this.majority, 'unknown')
  }
}
