/** The statements with which a guard's call begins, on a pool, in an ORM and in a joined transaction. */
import type { StoredFence } from '../fenced.js'
import { raiseFences } from './check-fence.js'
import type { FenceTable } from './fence-table.js'
import { certifyTokens, hasSeveralWriters, locateTable } from './mysql-servers.js'
import { finishMarker } from './once/unfinished.js'
import type { Run, Statement } from './statement.js'
import type { Call } from './transaction.js'

export interface Checked {
  /** What the table holds for each of the call's markers. */
  readonly stored: readonly StoredFence[]
  /** On MySQL, the statement that finishes the call's marker. */
  readonly finish?: Statement | undefined
}

/** Checks the tokens and presents the markers. `hasWork` is false for `advance()`. */
export async function checkCall(table: FenceTable, run: Run, call: Call, hasWork: boolean): Promise<Checked> {
  const { dialect, tableName } = table
  const { claims, markers = [] } = call
  const results = await raiseFences(dialect, run, tableName, claims, markers)
  if (dialect !== 'mysql') return { stored: results.markers }
  const located = await locateTable(table, run, results.stored)
  if (hasWork && claims.length > 0 && (await hasSeveralWriters(table, run))) await certifyTokens(table, run, claims)
  const marker = markers.at(-1)
  return { stored: results.markers, finish: marker && finishMarker(dialect, located, marker) }
}
