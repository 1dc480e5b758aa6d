import type { Key } from '../../store.js'

/** What the server knows a key by. */
export interface Lock {
  readonly id: string
  /** For the places in line, where those have names of their own. */
  readonly line: string
}

export type LockOf = (key: Key) => Lock
