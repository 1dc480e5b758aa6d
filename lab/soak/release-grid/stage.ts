import type { Cell } from './cells.js'
import type { Network } from './network.js'
import type { Figure } from './outcome.js'

/** What the worker gives one run of a program. */
export interface Stage {
  readonly cell: Cell
  readonly url: URL
  /** Reaches the server without passing through the cell's network. */
  readonly directUrl: string
  readonly network: Network
  readonly load: NodeJS.Require
  /** The steps of the program's shutdown, in order. */
  readonly shutdown: (() => Promise<unknown> | undefined)[]
  isStopping: boolean
  /** Returns a handler that counts an error towards the figure. */
  count(figure: Figure): (error: unknown) => void
}
