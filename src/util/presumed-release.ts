/**
 * The store no longer had the lease, probably because an earlier call released it, or because it expired while its
 * release was failing. It may also have been lost before that.
 */
export const PRESUMED_RELEASED = { kind: 'released', isPresumed: true } as const

/** Also recognizes the outcome of a store in another thread, or from another copy of the package. */
export const isPresumed = (outcome: object): boolean => 'isPresumed' in outcome
