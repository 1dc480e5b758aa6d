import { StoreUnsafeError } from '../../errors.js'
import type { Environment } from '../../runtime/environment.js'
import type { Key, Store } from '../../store.js'
import { markPermanent } from '../../util/permanent-error.js'
import { Member } from './member.js'
import { hurried, poll } from './poll.js'

/** How often the members are asked who they are and what time they have, while leases are taken or held. */
const LOOK_EVERY_MS = 10_000
/** A clock further than this from the others' is wrong: those of hosts that ask a time server differ by some ms. */
const MAX_APART_MS = 500
/**
 * How far above the members' clocks a fence is proposed, so that all of them grant the same number and nobody needs to be
 * asked twice. Less than the second by which each of them waits longer after a restart than any lease lasts.
 */
const PROPOSED_AHEAD_MS = 200

/** Who votes. */
export class Members {
  readonly all: readonly Member[]
  /** So many votes are a majority: any two majorities share a member. */
  readonly need: number
  readonly #environment: Environment
  /** The first time that they were asked who they are. */
  #first: ReadonlyMap<Member, Promise<void>> | null = null
  #haveMet = false
  #lookAt = Number.NEGATIVE_INFINITY
  /** In an order that every process finds, however the members were named to it. */
  #ranked: readonly Member[]
  #aheadMs: number | null = null
  #proposed = 0n
  #twins: string | null = null

  constructor(stores: readonly Store[], environment: Environment) {
    this.all = stores.map((store, index) => new Member(store, index, environment.clock))
    this.need = Math.floor(stores.length / 2) + 1
    this.#environment = environment
    this.#ranked = this.all
  }

  /**
   * Resolves when everybody has said who they are, or a moment after a majority has, or after `patienceMs`: who has not by then is asked
   * again before it votes.
   * `null` when that is long past.
   */
  met(patienceMs: number): Promise<void> | null {
    const now = this.#environment.clock.now()
    if (now >= this.#lookAt) {
      this.#lookAt = now + LOOK_EVERY_MS
      const looks = new Map(this.all.map((member) => [member, this.introduce(member)]))
      for (const look of looks.values()) look.catch(() => {})
      this.#first ??= looks
    }
    const looks = this.#first
    if (this.#haveMet || !looks) return null
    const asked = { environment: this.#environment, members: this }
    const known = (member: Member) => looks.get(member) ?? Promise.resolve()
    return poll(asked, this.all, patienceMs, known, ({ isLast }) => isLast || undefined, hurried).then(() => {
      this.#haveMet = true
      this.refuseTwins()
    })
  }

  /** Why nothing may be asked of this quorum: two of them are the same server. */
  get refusal(): StoreUnsafeError | null {
    return this.#twins === null ? null : markPermanent(new StoreUnsafeError(this.#twins))
  }

  refuseTwins(): void {
    if (this.refusal) throw this.refusal
  }

  /**
   * For who was not there when the others met, and is about to vote.
   * @throws StoreUnsafeError when it is the same server as another.
   */
  async admit(member: Member): Promise<void> {
    await this.introduce(member)
    this.refuseTwins()
  }

  /** Asks a member who it is, and what follows from that. */
  async introduce(member: Member, isRepeat = false): Promise<void> {
    const { clock } = this.#environment
    const sentAt = clock.now()
    const before = member.server?.id
    const { id } = await member.probe()
    if (id !== before) this.#rank()
    this.#compareClocks()
    // A slow round trip distorts the measured clock offset, which could cost a healthy member its vote until the next
    // periodic probe. Measure once more; any exclusion stands until then.
    if (!isRepeat && clock.now() - sentAt > MAX_APART_MS) this.introduce(member, true).catch(() => {})
  }

  /**
   * The member whose vote breaks a tie, and where those who wait for the key stand in line. Each key has its own, and all
   * processes find the same, unless one of them cannot reach it.
   */
  chairOf({ name }: Key): Member {
    const count = this.#ranked.length
    const start = hash(name) % count
    const from = (step: number) => this.#ranked[(start + step) % count] as Member
    for (let step = 0; step < count; step++) {
      const member = from(step)
      if (member.server && !member.isSilent && member.excluded === null) return member
    }
    return from(0)
  }

  /** A fence that no member has reached yet, as far as their clocks tell; `0n` where they do not. */
  propose(): bigint {
    if (this.#aheadMs === null) return 0n
    const now = this.#environment.clock.now() + this.#aheadMs + PROPOSED_AHEAD_MS
    const fence = BigInt(Math.round(now * 1000))
    this.#proposed = fence > this.#proposed ? fence : this.#proposed + 1n
    return this.#proposed
  }

  #rank(): void {
    const known = new Map<string, Member>()
    this.#twins = null
    for (const member of this.all) {
      const id = member.server?.id
      if (id === undefined) continue
      const twin = known.get(id)
      if (twin) {
        const places =
          twin.place === member.place ? `${member.place}, given twice,` : `${twin.place} and ${member.place}`
        this.#twins = `${places} are one server, whose vote would count twice; give each member of the quorum a server of its own`
      }
      known.set(id, member)
    }
    const idOf = (member: Member) => member.server?.id ?? ''
    this.#ranked = [...this.all].sort((a, b) => (idOf(a) < idOf(b) ? -1 : 1))
  }

  /** A clock that is far from most is taken for wrong. Where there is no most, ours decides. */
  #compareClocks(): void {
    const { clock } = this.#environment
    const told = this.all.flatMap(({ server }) => (server?.aheadMs == null ? [] : [server.aheadMs]))
    const ours = told.length % 2 === 0 ? [clock.wall() - clock.now()] : []
    const sorted = [...told, ...ours].sort((a, b) => a - b)
    const middle = sorted[Math.floor((sorted.length - 1) / 2)] ?? 0
    for (const member of this.all) {
      const apart = (member.server?.aheadMs ?? middle) - middle
      const isOff = sorted.length > 2 && Math.abs(apart) > MAX_APART_MS
      const how = `${Math.abs(apart / 1000).toFixed(1)} s ${apart > 0 ? 'ahead of' : 'behind'}`
      member.excluded = isOff ? `its clock is ${how} the other members', so it has no vote; set it right` : null
    }
    const trusted = this.all.filter(({ excluded }) => excluded === null)
    const ahead = trusted.flatMap(({ server }) => (server?.aheadMs == null ? [] : [server.aheadMs]))
    this.#aheadMs = ahead.length > 0 ? Math.max(...ahead) : null
  }
}

/** FNV-1a. */
function hash(text: string): number {
  let value = 0x811c9dc5
  for (let i = 0; i < text.length; i++) value = Math.imul(value ^ text.charCodeAt(i), 0x01000193)
  return value >>> 0
}
