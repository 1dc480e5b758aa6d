import type { StoreUnsafeError } from '../errors.js'

/** A registered symbol, because the store and the core may come from different copies of this package. */
const PERMANENT = Symbol.for('holdfast.permanent')

/** Marks an unsafe condition that lasts until the program is changed or restarted. It ends every wait immediately. */
export const markPermanent = (error: StoreUnsafeError): StoreUnsafeError =>
  Object.defineProperty(error, PERMANENT, { value: true })

export const isPermanent = (error: StoreUnsafeError): boolean => PERMANENT in error
