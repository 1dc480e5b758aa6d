import { type Environment, sleep } from '../../runtime/environment.js'
import type { CallOptions, Claim, ClaimRef, HeldRef, Store } from '../../store.js'
import { LazyAbortController } from '../../util/cancellation.js'
import type { Member } from './member.js'
import type { Members } from './members.js'
import { Tenure } from './tenure.js'

/** A member has this part of the TTL for an answer, so that three rounds end within the core's call time-out. */
const PART_OF_TTL = 20
const TIMEOUT_MS = { min: 5, max: 1_500, withoutTtl: 1_000 }
/** Owners are looked through for forgotten ones when there are this many. */
const SWEEP_FROM = 1_024

/** What all questions to one quorum share: its members, its patience, and who has what. */
export class Board {
  readonly members: Members
  readonly environment: Environment
  readonly isFenced: boolean
  readonly #timeoutMs: number | undefined
  readonly #tenures = new Map<string, Tenure>()
  /** Who waits, by key: how many watches of this process are open. */
  readonly #waiting = new Map<string, number>()
  readonly #background = new Set<Promise<unknown>>()
  #sweepAt = SWEEP_FROM
  /** Of the latest claim. */
  #ttlMs = Number.POSITIVE_INFINITY

  constructor(members: Members, environment: Environment, isFenced: boolean, timeoutMs: number | undefined) {
    this.members = members
    this.environment = environment
    this.isFenced = isFenced
    this.#timeoutMs = timeoutMs
  }

  /** For how long a member that says nothing is waited for. */
  patienceMs(ttlMs?: number): number {
    if (this.#timeoutMs !== undefined) return this.#timeoutMs
    if (ttlMs === undefined) return TIMEOUT_MS.withoutTtl
    return Math.min(Math.max(ttlMs / PART_OF_TTL, TIMEOUT_MS.min), TIMEOUT_MS.max)
  }

  /** For who only looks: once, with the time of all three rounds, so that what each member said is told within a short call too. */
  get lookMs(): number {
    return Math.min(3 * this.patienceMs(this.#ttlMs), this.patienceMs())
  }

  tenureOf(ref: ClaimRef): Tenure | undefined {
    return this.#tenures.get(idOf(ref))
  }

  /** The tenure of a claim, begun now if its owner is new. */
  begin(claim: Claim): Tenure {
    this.#ttlMs = claim.ttlMs
    const known = this.tenureOf(claim)
    if (known) {
      known.claim = claim
      return known
    }
    const tenure = new Tenure(claim)
    this.adopt(tenure)
    return tenure
  }

  adopt(tenure: Tenure): void {
    this.#sweep()
    this.#tenures.set(idOf(tenure), tenure)
  }

  /** From now on this owner has nothing, and whatever it is still granted goes back. */
  end(tenure: Tenure): void {
    tenure.isSpent = true
    if (this.tenureOf(tenure) === tenure) this.#tenures.delete(idOf(tenure))
  }

  /** Ends it, and releases wherever a claim may stand. */
  letGo(tenure: Tenure): void {
    this.end(tenure)
    for (const member of this.members.all) if (tenure.mayStandAt(member)) this.giveBack(member, tenure)
  }

  /** Asks one member to free something. Whoever closes the store lets it hear of that, unless it says nothing anyway. */
  tell<T>(member: Member, call: CallOptions, question: (store: Store) => Promise<T>): Promise<T> {
    const answer = member.ask(call, question)
    if (!member.isSilent) this.inBackground(answer)
    return answer
  }

  giveBack(member: Member, ref: ClaimRef): void {
    this.inBackground(member.letGo(ref))
  }

  /** Nobody waits for it but `settled`. */
  inBackground(work: Promise<unknown>): void {
    const end = () => void this.#background.delete(work)
    this.#background.add(work)
    work.then(end, end)
  }

  /** Resolves when what goes on in the background has ended, and what followed from it, or when it is not worth waiting for. */
  async settled(): Promise<void> {
    const { clock } = this.environment
    const endsAt = clock.now() + this.patienceMs()
    while (this.#background.size > 0 && clock.now() < endsAt) {
      const signal = new LazyAbortController()
      void Promise.allSettled(this.#background).then(() => signal.abort())
      await sleep(clock, endsAt - clock.now(), { signal, keepAlive: true })
    }
  }

  /** Somebody of this process waits for the key until the function that is returned is called. */
  waitsFor({ key }: ClaimRef): () => void {
    const id = idOfKey(key)
    this.#waiting.set(id, (this.#waiting.get(id) ?? 0) + 1)
    let isOpen = true
    return () => {
      if (!isOpen) return
      isOpen = false
      const left = (this.#waiting.get(id) ?? 1) - 1
      if (left > 0) this.#waiting.set(id, left)
      else this.#waiting.delete(id)
    }
  }

  isWaitedFor({ key }: ClaimRef): boolean {
    return this.#waiting.size > 0 && this.#waiting.has(idOfKey(key))
  }

  /** Leases that nobody released, though their time is long over, must not pile up. */
  #sweep(): void {
    if (this.#tenures.size < this.#sweepAt) return
    const now = this.environment.clock.now()
    for (const [id, tenure] of this.#tenures) if (now >= tenure.endsAt) this.#tenures.delete(id)
    this.#sweepAt = Math.max(SWEEP_FROM, this.#tenures.size * 2)
  }
}

/** What one member is asked about its own grant. */
export function ownGrant(held: HeldRef, fence: bigint, fenceFloor: bigint): HeldRef {
  return { ...held, fence, fenceFloor: held.fenceFloor > fenceFloor ? held.fenceFloor : fenceFloor }
}

const idOfKey = ({ namespace, name }: ClaimRef['key']): string => `${namespace.length}:${namespace}${name}`
const idOf = (ref: ClaimRef): string => `${ref.owner} ${idOfKey(ref.key)}`
