import { StoreError } from '../../errors.js'

export const RELEASED = { kind: 'released' } as const
export const ABSENT = { kind: 'absent' } as const

/** Creates the error for a call made after `close()`. */
export const closedError = (location: string): StoreError => new StoreError(`${location}: the store is closed`, 'none')

/** Changes an error's effect from `none` to `unknown`, because an earlier or later request for the call may write. */
export const withUnknownEffect = (error: unknown): unknown =>
  error instanceof StoreError && error.effect === 'none'
    ? new StoreError(error.message, 'unknown', { cause: error.cause })
    : error
