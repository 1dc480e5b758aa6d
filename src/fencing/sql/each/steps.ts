/** The transactions of `guard.each()` on PostgreSQL and MySQL. */
import { systemEnvironment } from '../../../runtime/environment.js'
import { assertNotJoined } from '../join/open.js'
import type { Marker } from '../once/marker.js'
import { commitOnce, prune } from '../once/write.js'
import { enclose, recordOnly, type Transactor } from '../transaction.js'
import type { Steps } from './batch.js'
import { foundMarkers, markerLookup } from './lookup.js'
import { isNotShared } from './shared-check.js'

/**
 * PostgreSQL grants a shared row lock even while an exclusive one is waiting, so overlapping steps could keep another
 * writer out for ever. At this interval they pause, until this holder has had the exclusive lock itself.
 */
const PAUSE_EVERY_MS = 10_000
/** The default of `pg`, mysql2, postgres.js and Prisma. */
const USUAL_POOL_SIZE = 10

/** Returns a function that runs up to `limit` tasks at a time, in the order of their arrival. */
function limiter(limit: number): <T>(task: () => Promise<T>) => Promise<T> {
  const waiting: (() => void)[] = []
  let free = limit
  return async (task) => {
    if (free > 0) free--
    else await new Promise<void>((resolve) => waiting.push(resolve))
    try {
      return await task()
    } finally {
      const next = waiting.shift()
      if (next) next()
      else free++
    }
  }
}

export function sqlSteps<Client>(
  { transact, table, poolSize }: Transactor<Client>,
  holder: object,
  whole: Marker,
): Steps<(client: Client) => unknown> {
  const { clock } = systemEnvironment()
  // The application, and a store on the same pool, must still get a connection.
  const withConnection = limiter(Math.max((Number(poolSize()) || USUAL_POOL_SIZE) - 1, 1))
  const alone = limiter(1)
  let isShared = true
  let advancing: Promise<void> | undefined
  let advancedAt = clock.now()
  const inTurn = <T>(task: () => Promise<T>): Promise<T> => (isShared ? task() : alone(task))

  function advance(): Promise<void> {
    advancing ??= inTurn(() => transact({ claims: whole.claims }, recordOnly)).finally(() => {
      advancing = undefined
      advancedAt = clock.now()
    })
    return advancing
  }

  return {
    async assertFree() {
      enclose(table, whole.claims)
      await assertNotJoined(transact, holder, whole)
    },
    advance,
    // This is not the transaction of `advance()`, whose snapshot may be older than a former holder's last step.
    find: (names) =>
      inTurn(() =>
        transact({ claims: [], markers: whole.floorRows, read: markerLookup(table, names) }, (_client, control) =>
          foundMarkers(whole, names, control.stored[0], control.result),
        ),
      ),
    commit: (marker, write, onStart) =>
      withConnection(async () => {
        const isDue = table.dialect === 'postgres' && clock.now() - advancedAt >= PAUSE_EVERY_MS
        // The step's own check has the last word.
        if (advancing || (isShared && isDue)) await advance().catch(() => {})
        const work = write ?? ((_client: Client) => undefined)
        try {
          if (isShared) return await commitOnce(transact, marker, work, { isShared, onStart })
        } catch (error) {
          if (!isNotShared(error)) throw error
          isShared = false
        }
        return alone(() => commitOnce(transact, marker, work, { onStart }))
      }),
    prune: () => prune(transact, whole),
  }
}
