import { StoreError } from '../../errors.js'

/** A driver is not installed, or is too old. The error stays a `StoreError`, which programs and the CLI rely on. */
export const missingDriverError = (message: string, options?: ErrorOptions): StoreError =>
  Object.assign(new StoreError(message, 'none', options), { code: 'ERR_LEASE_UNSUPPORTED' })
