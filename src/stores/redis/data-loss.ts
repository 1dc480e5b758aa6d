/** Finds out when the server last had an occasion to lose writes. It only reads. */
import type { DataLoss } from '../../store.js'
import type { Settings } from './options.js'
import type { ServerInfo } from './server-info.js'

/** Sends a command that reads. Resolves with `''` if there is no value, or the server refuses the command. */
export type ReadText = (...command: string[]) => Promise<string>

/** Follows the rules of `lua/promotion-check.ts`, whose record is in `promotionKey`. */
export async function findDataLoss(
  server: ServerInfo,
  read: ReadText,
  promotionKey: string,
  { trustRestart }: Settings,
): Promise<DataLoss | undefined> {
  const { replication, serverTimeMs, restartLoss } = server
  // The record outlasts the former ID, which a master forgets after an hour without replicas.
  const [, since = 0, id] = /^hf1 (\d+) (\w+)$/.exec(await read('GET', promotionKey)) ?? []
  // With `trustRestart`, no client would ever record the time.
  if (replication.hasFormerId && id !== replication.id && !trustRestart) {
    const wasReplica =
      replication.hasReceived || /cmdstat_(?:replica|slave)of:/.test(await read('INFO', 'commandstats'))
    if (wasReplica) return { cause: 'promotion' }
  }
  if (Number(since) === 0) return restartLoss
  const agoMs = Math.max(0, serverTimeMs - Number(since))
  return restartLoss && Number(restartLoss.agoMs) < agoMs ? restartLoss : { cause: 'promotion', agoMs }
}
