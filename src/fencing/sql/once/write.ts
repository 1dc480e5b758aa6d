/** `guard.once()` on PostgreSQL and MySQL. */
import { errorMessage } from '../../../util/error-message.js'
import type { FenceTable } from '../fence-table.js'
import { finishResult } from '../returned.js'
import type { Transact } from '../transaction.js'
import type { GuardOnceResult, Marker } from './marker.js'
import { Pruning } from './pruning.js'

export async function writeOnce<Client, T>(
  transact: Transact<Client>,
  table: FenceTable,
  marker: Marker,
  work: (client: Client) => PromiseLike<T> | T,
): Promise<GuardOnceResult<T>> {
  let reached: GuardOnceResult<T> | undefined
  const result = await transact(marker.claims, marker.rows, async (client, stored) => {
    reached = marker.isNew(stored) ? { ran: true, value: await finishResult(work(client)) } : { ran: false }
    return reached
  }).catch(async (error) => {
    if (!reached || error?.effect !== 'unknown') throw error
    if (!reached.ran) return reached
    if (!(await hasCommitted(transact, marker))) throw error
    // The error can also come from a hook that an ORM runs after the commit, so it must not vanish.
    process.emitWarning(
      `once() has committed its work, although the commit ended with an error: ${errorMessage(error.cause)}`,
      { type: 'HoldfastWarning', code: 'HOLDFAST_COMMIT_ERROR' },
    )
    return reached
  })
  marker.noteResult(result)
  await prune(transact, new Pruning(table, marker))
  return result
}

/** An insert, unlike a read, waits for a commit that is still on its way. It is always rolled back. */
async function hasCommitted(transact: Transact<unknown>, { row }: Marker): Promise<boolean> {
  let isStored = false
  await transact([], [{ ...row, scope: '' }], (_client, [stored]) => {
    isStored = stored?.scope === row.scope
    throw new Error('the probe is rolled back')
  }).catch(() => {})
  return isStored
}

async function prune(transact: Transact<unknown>, pruning: Pruning): Promise<void> {
  try {
    while (pruning.isDue)
      await transact(pruning.claims, [], async (_client, _stored, run) => {
        const batch = pruning.batch()
        for (let step = batch.next(); !step.done;) step = batch.next(await run(step.value))
      })
  } catch (error) {
    pruning.warn(error)
  }
}
