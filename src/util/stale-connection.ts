/** A registered symbol, because the store and the core may come from different bundles or copies of this package. */
const STALE_CONNECTION = Symbol.for('holdfast.staleConnection')

/**
 * Marks a refusal by a server that is no longer the primary. The store has given up that connection, so its next
 * request may reach the new primary.
 */
export const markStaleConnection = <E extends Error>(error: E): E =>
  Object.defineProperty(error, STALE_CONNECTION, { value: true })

export const hadStaleConnection = (error: unknown): boolean => error instanceof Error && STALE_CONNECTION in error
