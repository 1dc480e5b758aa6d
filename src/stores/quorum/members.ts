import { StoreUnsafeError } from '../../errors.js'
import type { Environment } from '../../runtime/environment.js'
import type { Key, Store } from '../../store.js'
import { forAudience } from '../../util/message-style.js'
import { markPermanent } from '../../util/permanent-error.js'
import { fanOut, untilMajority } from './fan-out.js'
import { Member } from './member.js'
import { ReplyTimers } from './reply-timers.js'

/** How often the members' identities and clocks are checked while the store is in use. */
const PROBE_INTERVAL_MS = 10_000
/** A member whose clock is further than this from the median is excluded. NTP keeps hosts within milliseconds. */
const MAX_SKEW_MS = 500
/**
 * How far ahead of the members' clocks a proposed fencing token is, so that all members grant the same token and no
 * write-back is needed. It must stay below the one-second margin of the restart grace period.
 */
const PROPOSED_AHEAD_MS = 200

/** The members of a quorum. Detects duplicate servers and clock skew, and selects each key's arbiter. */
export class Members {
  readonly all: readonly Member[]
  /** The number of votes required. Any two majorities share a member. */
  readonly majority: number
  /** The bit set of all members. */
  readonly allBits: number
  readonly timers: ReplyTimers
  /** Only consecutive waits share a timer, so the arbiter's shorter grace periods have their own. */
  readonly arbiterTimers: ReplyTimers
  readonly #environment: Environment
  #initialProbes: ReadonlyMap<Member, Promise<void>> | null = null
  #isInitialized = false
  #nextProbeAt = Number.NEGATIVE_INFINITY
  /** The members sorted by server ID, so that all processes agree regardless of the configured order. */
  #ranked: readonly Member[]
  #aheadMs: number | null = null
  #proposed = 0
  #duplicateMessage: string | null = null

  constructor(stores: readonly Store[], environment: Environment) {
    this.all = stores.map((store, index) => new Member(store, index, environment.clock))
    this.majority = Math.floor(stores.length / 2) + 1
    this.#environment = environment
    this.allBits = (1 << stores.length) - 1
    this.arbiterTimers = new ReplyTimers(environment.clock)
    this.timers = new ReplyTimers(environment.clock)
    this.#ranked = this.all
  }

  /** Returns the members in a bit set. */
  select(bits: number): readonly Member[] {
    return bits === this.allBits ? this.all : this.all.filter(({ bit }) => bits & bit)
  }

  /**
   * Starts a round of probes if one is due, and waits for the first round: until all members have responded, shortly
   * after a majority has, or `timeoutMs`. A member that misses it is probed again before it votes. Returns `null` once
   * the first round is over.
   */
  ensureProbed(timeoutMs: number, now: number): Promise<void> | null {
    if (now >= this.#nextProbeAt) {
      this.#nextProbeAt = now + PROBE_INTERVAL_MS
      const probes = new Map(this.all.map((member) => [member, this.refresh(member)]))
      for (const probe of probes.values()) probe.catch(() => {})
      this.#initialProbes ??= probes
    }
    const probes = this.#initialProbes
    if (this.#isInitialized || !probes) return null
    const context = { members: this }
    const known = (member: Member) => probes.get(member) ?? Promise.resolve()
    return fanOut(context, this.all, timeoutMs, known, ({ isFinal }) => isFinal || undefined, untilMajority).then(
      () => {
        this.#isInitialized = true
        this.assertNoDuplicates()
      },
    )
  }

  /** The error that every operation fails with while two members are, or could be, the same server. */
  get duplicateError(): StoreUnsafeError | null {
    return this.#duplicateMessage === null ? null : markPermanent(new StoreUnsafeError(this.#duplicateMessage))
  }

  assertNoDuplicates(): void {
    if (this.duplicateError) throw this.duplicateError
  }

  /**
   * Probes a member that missed the first round, before it votes.
   * @throws StoreUnsafeError if it is the same server as another member.
   */
  async admit(member: Member): Promise<void> {
    await this.refresh(member)
    this.assertNoDuplicates()
  }

  /** Probes a member, then updates the ranking and the clock comparison. */
  async refresh(member: Member, isRepeat = false): Promise<void> {
    const { clock } = this.#environment
    const sentAt = clock.now()
    const before = member.server?.id
    const { id } = await member.probe()
    if (id !== before) this.#rank()
    this.#compareClocks()
    // A slow round trip distorts the measured clock offset, which could cost a healthy member its vote until the next
    // periodic probe. Measure once more; any exclusion stands until then.
    if (!isRepeat && clock.now() - sentAt > MAX_SKEW_MS) this.refresh(member, true).catch(() => {})
  }

  /**
   * Returns the key's arbiter: the member that breaks ties and holds the wait queue. All processes that can reach the
   * same members select the same arbiter.
   */
  arbiterFor({ name }: Key): Member {
    const count = this.#ranked.length
    const start = hash(name) % count
    for (let offset = 0; offset < count; offset++) {
      const member = this.#ranked[(start + offset) % count] as Member
      if (member.server && !member.isUnresponsive && member.exclusionReason === null) return member
    }
    return this.#ranked[start] as Member
  }

  /** Returns a fencing token that should exceed every member's clock-based counter, or `0n` if no clock is known. */
  proposeFence(now: number): bigint {
    if (this.#aheadMs === null) return 0n
    this.#proposed = Math.max(Math.round((now + this.#aheadMs + PROPOSED_AHEAD_MS) * 1000), this.#proposed + 1)
    return BigInt(this.#proposed)
  }

  #rank(): void {
    const known = new Map<string, Member>()
    this.#duplicateMessage = null
    for (const member of this.all) {
      const id = member.server?.id
      if (id === undefined) continue
      const duplicate = known.get(id)
      if (duplicate) {
        const problem =
          duplicate.location === member.location
            ? `${member.location} is listed twice`
            : `${duplicate.location} and ${member.location} are the same server`
        this.#duplicateMessage = `${problem}, so its vote would count twice; use a separate server for each member`
      }
      if (member.server?.anonymous) {
        const option = forAudience({ library: 'serverChecks: false', cli: 'server-checks=no' })
        this.#duplicateMessage =
          `${member.location} hides its identity (${option}), ` +
          'so the quorum cannot verify that its members are distinct servers, and a vote could count twice; ' +
          'use members whose INFO reply has a run_id, or use this server without a quorum'
      }
      known.set(id, member)
    }
    const idOf = (member: Member) => member.server?.id ?? ''
    this.#ranked = [...this.all].sort((a, b) => (idOf(a) < idOf(b) ? -1 : 1))
  }

  /** Excludes members whose clock is far from the median. The local clock is included if the count is even. */
  #compareClocks(): void {
    const { clock } = this.#environment
    const offsets = this.all.flatMap(({ server }) => (server?.aheadMs == null ? [] : [server.aheadMs]))
    const local = offsets.length % 2 === 0 ? [clock.wall() - clock.now()] : []
    const sorted = [...offsets, ...local].sort((a, b) => a - b)
    const median = sorted[Math.floor((sorted.length - 1) / 2)] ?? 0
    for (const member of this.all) {
      const skewMs = (member.server?.aheadMs ?? median) - median
      const isSkewed = sorted.length > 2 && Math.abs(skewMs) > MAX_SKEW_MS
      const skew = `${Math.abs(skewMs / 1000).toFixed(1)} s ${skewMs > 0 ? 'ahead of' : 'behind'}`
      member.exclusionReason = isSkewed
        ? `its clock is ${skew} the other members, so it has no vote; synchronize its clock`
        : null
    }
    const trusted = this.all.filter(({ exclusionReason }) => exclusionReason === null)
    const ahead = trusted.flatMap(({ server }) => (server?.aheadMs == null ? [] : [server.aheadMs]))
    this.#aheadMs = ahead.length > 0 ? Math.max(...ahead) : null
  }
}

/** Computes the 32-bit FNV-1a hash. */
function hash(text: string): number {
  let value = 0x811c9dc5
  for (let i = 0; i < text.length; i++) value = Math.imul(value ^ text.charCodeAt(i), 0x01000193)
  return value >>> 0
}
