/** What a lease has learnt about the run whose markers it is writing. It lasts as long as the lease. */
import { type FenceTable, qualifiedName } from '../fence-table.js'

/** How many steps of a run are remembered, in order to notice one that is used twice. */
export const MAX_REMEMBERED = 100_000

export interface RunState {
  /** The value of the floor when the lease last read it. */
  floor?: number
  /** The day up to which the lease has pruned, so that its other calls do not search again. */
  prunedOn?: number | undefined
  /** Whether the lease has committed for the run without a step. */
  hasCommittedWhole?: boolean
  /** The steps for which `once()` has resolved since its last failure. Null once a repeated step has been reported. */
  steps: Set<string> | null
  /** The steps that calls of `each()` have seen. */
  readonly batchSteps: Set<string>
}

const latest = new WeakMap<object, WeakMap<object, Map<string, { run: string; state: RunState }>>>()

/**
 * Returns the holder's state for `run`. Only the latest run is kept for each table and marker prefix, because a
 * long-lived lease, such as a leader's, can see any number of runs.
 */
export function stateOf(holder: object, table: FenceTable, prefix: string, run: string): RunState {
  const byPool = latest.getOrInsertComputed(holder, () => new WeakMap())
  const byOwner = byPool.getOrInsertComputed(table.pool, () => new Map())
  const owner = `${qualifiedName(table.dialect, table.tableName)} ${prefix}`
  const known = byOwner.get(owner)
  if (known?.run === run) return known.state
  const state = { steps: new Set<string>(), batchSteps: new Set<string>(), prunedOn: known?.state.prunedOn }
  byOwner.set(owner, { run, state })
  return state
}
