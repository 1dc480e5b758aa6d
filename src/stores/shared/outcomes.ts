import { StoreError } from '../../errors.js'

export const RELEASED = { kind: 'released' } as const
export const ABSENT = { kind: 'absent' } as const

/** Creates the error for a call made after `close()`. */
export const closedError = (location: string): StoreError => new StoreError(`${location}: the store is closed`, 'none')
