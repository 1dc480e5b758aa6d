/**
 * Runs a call in the transaction that `openWith` has opened for it. Unlike a joined transaction, this one holds nothing
 * else. The guard can therefore undo a failure, share the token's lock, and try again if the check fails.
 */
import { checkCall } from '../call-check.js'
import { explainFailure } from '../classify.js'
import type { FenceTable } from '../fence-table.js'
import type { OrmSession } from '../sessions.js'
import { enclose, type Transact } from '../transaction.js'
import { type Borrowed, inBracket } from './bracket.js'
import { openerError } from './opener.js'
import { watchUse } from './use.js'

export interface Opened<Client> extends Borrowed<Client> {
  /** Runs between the check and the callback. The session is unset on MySQL. */
  onChecked(session: OrmSession | undefined): void
}

const outsideError = (cause: unknown): Error =>
  openerError('has passed a client that is in no transaction, or has not waited for its work', cause)

export function openedTransact<Client>(opened: Opened<Client>, table: FenceTable, idleMs: number): Transact<Client> {
  return (call, work) =>
    inBracket(opened, { table, idleMs, outsideError }, async ({ name, session, send, run, close }) => {
      try {
        const { stored, finish } = await checkCall(table, run, call, true)
        opened.onChecked(session)
        let isProtected = false
        let reportUse: (() => Promise<void>) | undefined
        async function protect(): Promise<void> {
          isProtected = true
          reportUse = await watchUse(table.dialect, send, call)
        }
        const inside = enclose(table, call.claims, call)
        const working = inside(opened, async () => work(opened.transaction, { stored, run, protect }))
        const value = await working.catch(async (error: unknown) => {
          throw await explainFailure(error, opened.query)
        })
        await opened.flush?.()
        await reportUse?.()
        await close(call)
        if (isProtected && finish) await run(finish)
        return value
      } catch (error) {
        // If the opener swallows this error, it goes on to commit, so on MySQL the work is undone here. On PostgreSQL,
        // the cursor is still open, and makes that commit fail.
        if (table.dialect === 'mysql') await opened.query(`ROLLBACK TO SAVEPOINT ${name}`).catch(() => {})
        throw error
      }
    })
}
