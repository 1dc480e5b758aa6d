import type { Store } from '../../store.js'
import type { CheckContext } from './context.js'
import type { Harness } from './harness.js'

/**
 * Tests one property of a store. If a precondition does not hold (a lease did not expire, for example), the check ends
 * without failing, because another check covers that property.
 */
export interface Check {
  /**
   * Public API: harnesses skip checks by name, and filter tests by the title that ends with it. Neither may ever
   * change, so some names still contain the number of a regression case.
   */
  readonly name: string
  /** The invariant in `docs/internals/invariants.md` that the check tests. A failed assertion cites it. */
  readonly invariant?: `I${number}`
  /** Returns whether the check applies, given the store's traits and the harness. Default: always. */
  readonly applies?: (store: Store, harness: Harness) => boolean
  readonly run: (context: CheckContext) => Promise<void>
}
