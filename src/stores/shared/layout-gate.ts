/**
 * Keeps a new store from granting leases while clients of its namespace are active with another Redis layout, whose
 * leases it would not see. See "Clients with different settings" in `docs/internals/stores/redis.md`.
 */
import type { Claim } from '../../store.js'
import { hasSeveralLayouts } from '../../util/open-layouts.js'
import { isTrial } from '../../util/trial.js'
import type { NotReady } from './grace-advice.js'

export interface LayoutConflict {
  readonly namespace: string
  /** Continues the phrase "another client uses the namespace". */
  readonly difference: string
  /** When that client stops counting as active, on the local monotonic clock. */
  readonly endsAt: number
}

export class LayoutGate {
  /** The namespaces that had a conflict when the first claim passed, and have had one ever since. */
  #closed: Set<string> | undefined

  /** A trial is exempt: nobody else wants its key, and the manual has it run while the old clients are active. */
  isOpenFor(claim: Claim): boolean {
    return (this.#closed !== undefined && !this.#closed.has(claim.key.namespace)) || isTrial(claim)
  }

  /** Returns the refusal, or else opens the gate for the claim's namespace for good. */
  decide(claim: Claim, found: readonly LayoutConflict[], now: number): NotReady | undefined {
    if (this.isOpenFor(claim)) return undefined
    const { namespace } = claim.key
    const conflicts = found.filter((each) => each.endsAt > now && !hasSeveralLayouts(each.namespace))
    const [last] = conflicts.filter((each) => each.namespace === namespace).sort((a, b) => b.endsAt - a.endsAt)
    if (last) return { kind: 'not-ready', why: describeConflict(last), retryAfterMs: Math.ceil(last.endsAt - now) }
    this.#closed ??= new Set(conflicts.map((each) => each.namespace))
    this.#closed.delete(namespace)
    return undefined
  }
}

const describeConflict = ({ namespace, difference }: LayoutConflict): string =>
  `another client recently used the namespace ${JSON.stringify(namespace)} ${difference}, so a key could have two ` +
  'holders. Use the same store settings in every process, or follow docs/stores/changing-stores.md to change them. ' +
  'Separate applications need separate namespaces'
