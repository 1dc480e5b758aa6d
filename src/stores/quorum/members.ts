import { StoreUnsafeError } from '../../errors.js'
import type { Environment } from '../../runtime/environment.js'
import type { Key, Store } from '../../store.js'
import { storeOption } from '../../util/message-style.js'
import { markPermanent } from '../../util/permanent-error.js'
import { compareClocks, MAX_SKEW_MS } from './clock-skew.js'
import { fanOut, type Replies, untilMajority } from './fan-out.js'
import { Member } from './member.js'
import { MismatchCheck } from './mismatch.js'
import type { ServerInfo } from './prober.js'
import { ReplyTimers } from './reply-timers.js'

/** How often the members' identities and clocks are checked while the store is in use. */
const PROBE_INTERVAL_MS = 10_000
/** How long new connections may take to open, however short the member timeout is. */
const CONNECT_MS = 3_000
/**
 * How far ahead of the members' clocks a proposed fencing token is, so that all members grant the same token and no
 * write-back is needed. The round-trip time is added, up to `maxLatency`. The sum and the permitted skew must stay
 * below the one-second margin of the restart grace period.
 */
const PROPOSED_AHEAD_MS = { base: 200, maxLatency: 250 }
/** A member is no arbiter if its round trip exceeds `ms` plus `times` that of a majority. */
const DISTANT = { ms: 50, times: 20 }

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
  readonly mismatch: MismatchCheck
  readonly #environment: Environment
  #firstProbeAt: number | undefined
  #isInitialized = false
  #nextProbeAt = Number.NEGATIVE_INFINITY
  /** The members sorted by server ID, so that all processes agree regardless of the configured order. */
  #ranked: readonly Member[]
  #aheadMs: number | null = null
  #proposed = 0
  #duplicateMessage: string | null = null

  constructor(stores: readonly Store[], environment: Environment) {
    this.all = stores.map(
      (store, index) => new Member(store, index, environment.clock, (previous) => this.#onProbed(index, previous)),
    )
    this.majority = Math.floor(stores.length / 2) + 1
    this.#environment = environment
    this.allBits = (1 << stores.length) - 1
    this.arbiterTimers = new ReplyTimers(environment.clock)
    this.timers = new ReplyTimers(environment.clock)
    this.#ranked = this.all
    this.mismatch = new MismatchCheck(stores.length)
  }

  /** Returns the members in a bit set. */
  select(bits: number): readonly Member[] {
    return bits === this.allBits ? this.all : this.all.filter(({ bit }) => bits & bit)
  }

  /** The time that the slowest member may need for a request. Unresponsive members count only if they are needed. */
  get patienceMs(): number {
    const areAllNeeded = !this.isMajorityResponsive
    let ms = 0
    for (const member of this.all) if (areAllNeeded || !member.isUnresponsive) ms = Math.max(ms, member.patienceMs)
    return ms
  }

  /** Whether a majority responded to its latest requests. */
  get isMajorityResponsive(): boolean {
    let count = 0
    for (const member of this.all) if (!member.isUnresponsive) count++
    return count >= this.majority
  }

  /**
   * Starts a round of probes if one is due, and waits for the first round: until all members have responded, shortly
   * after a majority has, or half of `timeoutMs`. A member that misses it is probed again before it votes. Returns
   * `null` once the first round is over. `mayWaitLonger` allows for slow connections. Other operations are not retried,
   * and must report the members before their call times out.
   */
  ensureProbed(timeoutMs: number, now: number, mayWaitLonger: boolean): Promise<void> | null {
    if (now >= this.#nextProbeAt) {
      this.#nextProbeAt = now + PROBE_INTERVAL_MS
      for (const member of this.all) void member.probe()
    }
    if (this.#isInitialized) return null
    this.#firstProbeAt ??= now
    // The operation that follows waits for two more timeouts.
    const waitMs = Math.max(timeoutMs / 2, mayWaitLonger ? this.#firstProbeAt + CONNECT_MS - 2 * timeoutMs - now : 0)
    const probe = async (member: Member) => member.server ?? member.probe()
    const decide = ({ isFinal, failures }: Replies<ServerInfo>) =>
      isFinal || this.all.length - failures < this.majority || undefined
    return fanOut({ members: this }, this.all, waitMs, probe, decide, untilMajority).then(() => {
      this.#isInitialized = true
    })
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
    await member.probe()
    this.assertNoDuplicates()
  }

  /** Returns the members that can be arbiters, in an order on which all processes agree. */
  get arbiters(): readonly Member[] {
    return this.#ranked.every(this.#canArbitrate) ? this.#ranked : this.#ranked.filter(this.#canArbitrate)
  }

  /**
   * Returns the key's arbiter: the member that holds the wait queue. The choice depends only on the members that
   * respond, because a process that never reached a member does not know its place in the order.
   */
  arbiterFor({ name }: Key, arbiters = this.arbiters): Member {
    const choices = arbiters.length > 0 ? arbiters : this.#ranked
    return choices[hash(name) % choices.length] as Member
  }

  /** Returns a fencing token that should exceed every member's clock-based counter, or `0n` if no clock is known. */
  proposeFence(now: number): bigint {
    if (this.#aheadMs === null) return 0n
    let latencyMs = 0
    for (const member of this.all) if (!member.isUnresponsive) latencyMs = Math.max(latencyMs, member.latencyMs)
    const leadMs = PROPOSED_AHEAD_MS.base + Math.min(latencyMs, PROPOSED_AHEAD_MS.maxLatency)
    this.#proposed = Math.max(Math.round((now + this.#aheadMs + leadMs) * 1000), this.#proposed + 1)
    return BigInt(this.#proposed)
  }

  readonly #canArbitrate = (member: Member): boolean => {
    if (!member.server || !member.isHealthy || member.exclusionReason !== null) return false
    if (member.latencyMs <= DISTANT.ms) return true
    const isMuchNearer = ({ server, isUnresponsive, latencyMs }: Member) =>
      server && !isUnresponsive && DISTANT.ms + DISTANT.times * latencyMs < member.latencyMs
    return this.all.filter(isMuchNearer).length < this.majority
  }

  /** Updates the ranking, and compares the members' clocks and other clients' members. */
  #onProbed(index: number, previous: ServerInfo | null): void {
    const member = this.all[index] as Member
    const { clock } = this.#environment
    if (member.id !== previous?.id || member.server?.shards) this.#rank()
    this.mismatch.onProbed(member.server as ServerInfo)
    this.#aheadMs = compareClocks(this.all, clock.wall() - clock.now())
    // A slow probe, such as one that opens the connection, could hide a skewed clock. Measure once more.
    const isSlow = (server: ServerInfo | null) => server !== null && server.errorMs > MAX_SKEW_MS / 2
    if (isSlow(member.server) && !isSlow(previous)) void member.probe()
  }

  #rank(): void {
    const known = new Map<string, Member>()
    this.#duplicateMessage = null
    for (const member of this.all) {
      if (!member.server) continue
      const ids = [member.server, ...(member.server.shards ?? [])].map(({ id }) => id)
      const duplicate = ids.map((id) => known.get(id)).find(Boolean)
      if (duplicate) {
        const problem =
          duplicate.location === member.location
            ? `${member.location} is listed twice`
            : `${duplicate.location} and ${member.location} are the same server`
        this.#duplicateMessage = `${problem}, so its vote would count twice; use a separate server for each member`
      }
      if (member.server?.anonymous) {
        const option = storeOption('serverChecks: false', 'server-checks=no')
        this.#duplicateMessage =
          `${member.location} hides its identity (${option}), ` +
          'so the quorum cannot verify that its members are distinct servers, and a vote could count twice; ' +
          'use members whose INFO reply has a run_id, or use this server without a quorum'
      }
      for (const id of ids) known.set(id, member)
    }
    this.#ranked = [...this.all].sort((a, b) => (a.id < b.id ? -1 : 1))
  }
}

/** Computes the 32-bit FNV-1a hash. */
function hash(text: string): number {
  let value = 0x811c9dc5
  for (let i = 0; i < text.length; i++) value = Math.imul(value ^ text.charCodeAt(i), 0x01000193)
  return value >>> 0
}
