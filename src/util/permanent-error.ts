/** A registered symbol, because the store and the core may come from different copies of this package. */
const PERMANENT = Symbol.for('holdfast.permanent')

/** Marks a failure that retrying will not fix. It ends the wait immediately. */
export const markPermanent = <E extends Error>(error: E): E => Object.defineProperty(error, PERMANENT, { value: true })

export const isPermanent = (error: unknown): boolean => error instanceof Error && PERMANENT in error
