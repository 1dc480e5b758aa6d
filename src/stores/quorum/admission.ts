/** Applies the `LayoutGate` to a whole quorum: one member can show a conflict, while the others form a majority. */
import type { Claim } from '../../store.js'
import { within } from '../../util/within.js'
import type { NotReady } from '../shared/grace-advice.js'
import { LayoutGate } from '../shared/layout-gate.js'
import { rosterKeeperOf } from '../shared/roster.js'
import type { QuorumContext } from './context.js'
import type { Member } from './member.js'

export class Admission {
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

  /** Follows the first round of probes, and gives a member that has missed it one more member timeout. */
  async check(claim: Claim): Promise<NotReady | undefined> {
    const { members, environment } = this.#context
    // The attempt reports the outage, and a later one decides.
    if (members.all.filter(({ server }) => server).length < members.majority) return undefined
    const probes = this.#redis.filter(needsProbe).map((member) => member.probe())
    if (probes.length > 0)
      await within(environment.clock, this.#context.timeoutMs(claim.ttlMs), Promise.allSettled(probes))
    const conflicts = this.#redis.flatMap(({ server }) => (server && rosterKeeperOf(server)?.conflicts()) ?? [])
    return this.#layout.decide(claim, conflicts, environment.clock.now())
  }
}

const needsProbe = ({ server, error }: Member): boolean =>
  server ? rosterKeeperOf(server)?.hasOutdatedConflict === true : error === null
