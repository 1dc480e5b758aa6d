/** The statements with which a guard's call begins, on a pool, in an ORM and in a joined transaction. */
import { raiseFences } from './check-fence.js'
import type { FenceTable } from './fence-table.js'
import { certifyTokens, hasSeveralWriters, locateTable } from './mysql-servers.js'
import { finishMarker } from './once/unfinished.js'
import { shareTokens } from './shared-check.js'
import type { Run } from './statement.js'
import type { Call, Checked } from './transaction.js'

/** Checks the tokens, inserts missing markers, and runs the call's `read`. `hasWork` is false for `advance()`. */
export async function checkCall(table: FenceTable, run: Run, call: Call, hasWork: boolean): Promise<Checked> {
  const checked = await (call.isShared ? shareTokens(table, run, call) : lockTokens(table, run, call, hasWork))
  return call.read ? { ...checked, result: await run(call.read) } : checked
}

async function lockTokens(table: FenceTable, run: Run, call: Call, hasWork: boolean): Promise<Checked> {
  const { dialect, tableName } = table
  const { claims, markers = [] } = call
  if (claims.length + markers.length === 0) return { stored: [] }
  const results = await raiseFences(dialect, run, tableName, claims, markers)
  if (dialect !== 'mysql') return { stored: results.markers }
  const located = await locateTable(table, run, results.stored)
  if (hasWork && claims.length > 0 && (await hasSeveralWriters(table, run))) await certifyTokens(table, run, claims)
  const marker = markers.at(-1)
  return { stored: results.markers, finish: marker && finishMarker(dialect, located, marker) }
}
