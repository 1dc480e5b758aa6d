/** The statement with which a queued waiter takes a key, either when it is free or from a lease of the same session. */
import { FenceTableLockedError } from '../../sql-session/backend.js'
import type { Executor, Operation, TurnRequest, TurnResult } from '../../sql-session/operations.js'
import { AWAIT_STANDBY } from '../replication.js'
import { describeLocked, fenceTable, isFenceTableUnavailable, isLockTimeout } from './fences.js'
import type { Settings } from './options.js'
import {
  ARRIVAL_ORDER,
  ASYNC_COMMIT,
  type BatchStatement,
  BUCKET,
  clearQueues,
  defineOperation,
  FLOOR,
  ID,
  LOCK_ID,
  LOCKS,
  QUEUE_ID,
  raiseTokens,
  TICKET,
} from './queries.js'
import type { PostgresServerInfo } from './server-info.js'
import { encodeName, setName } from './session-name.js'

interface Row extends TurnRequest {
  readonly joins: number
}

/**
 * In a handover, the session keeps its lock unless another session's waiter is first. Otherwise it releases the lock
 * and notifies that waiter. A waiter that gets the key leaves the queue, and `joins` new ones enter it.
 *
 * `raised` writes the tokens. It is evaluated before anything is unlocked or queued, which a rollback would not undo.
 */
const turn = (raised: string): BatchStatement<Row, TurnResult> => ({
  name: 'turn',
  columns: [ID, QUEUE_ID, FLOOR, ['ticket', 'int'], ['isHandover', 'boolean'], ['joins', 'int'], ['label', 'text']],
  sql: (requests) => `with ${LOCKS}, attempts as materialized (
      select t.*, pid, objid, ${TICKET}::int as new_ticket, case when isHandover
        then coalesce(pid = pg_backend_pid(), true)
          and id in (select ${LOCK_ID} from locks where objsubid = 1 and pid = pg_backend_pid())
        else pg_try_advisory_lock(id) end as got
      from ${requests} left join lateral (
        select pid, objid from locks where isHandover and objsubid = 2 and classid = queueId::oid
          and (pid <> pg_backend_pid() or objid = ticket::oid)
        order by ${ARRIVAL_ORDER} limit 1
      ) first on true
    ), ${raised}
    select string_agg(concat_ws(' ', new_ticket,
      (select count(concat(n, pg_try_advisory_lock_shared(queueId, new_ticket), pg_advisory_lock_shared(id | 1)))
        from generate_series(1, joins) n),
      case when got then concat_ws(' ', 'granted', coalesce(fence - step + number, 0),
        pg_advisory_unlock_shared(queueId, ticket), pg_advisory_unlock_shared(id | 1),
        case when label is not null then ${setName('label')} is null end)
      when isHandover then concat_ws(' ', case when pg_advisory_unlock(id) then 'released' else 'refused' end,
        case when pid is not null then pg_notify('holdfast_' || pid, 'turn ' || id || ' ' || objid)::text end,
        case when not exists(select from attempts where got) then ${ASYNC_COMMIT} end)
      else 'refused' end), E'\\n' order by i)
    from (select *, row_number() over (partition by ${BUCKET}, got order by i) as number from attempts) numbered
    left join raised on got and bucket = ${BUCKET}
    where (select count(*) from raised) >= 0`,
  decode(line) {
    const [ticket, , outcome, fence = ''] = line.split(' ')
    const newTicket = Number(ticket)
    if (outcome === 'granted') return { kind: 'granted', fence: BigInt(fence), newTicket }
    return { kind: 'held', isReleased: outcome === 'released', newTicket }
  },
})

const withoutTokens = (awaitStandby: string): string => `raised as materialized (
  select -1 as bucket, 0 as step, 0 as fence, ${awaitStandby} from attempts where got limit 1)`

/** After a failure, only the locks of handovers may remain. Their leases then release them in the ordinary way. */
async function undo(session: Executor, requests: readonly TurnRequest[], error: unknown): Promise<void> {
  const text = 'select count(pg_advisory_unlock(id)) from unnest($1::bigint[]) as t (id)'
  const taken = requests.filter(({ isHandover }) => !isHandover).map(({ id }) => id)
  if (taken.length > 0) await session.run({ text, values: [`{${taken}}`] })
  if (isLockTimeout(error) || isFenceTableUnavailable(error)) return
  // Any other error may have followed the changes to the queues.
  await clearQueues(session, requests)
  for (const request of requests) request.onQueueCleared()
}

export function turnOperation(
  { pid, timeline, canAwaitStandby }: PostgresServerInfo,
  { isFenced, schema, pooler }: Settings,
): Operation<TurnRequest, TurnResult> {
  const raised = isFenced
    ? raiseTokens(fenceTable(schema), timeline ?? 1)
    : withoutTokens(canAwaitStandby ? AWAIT_STANDBY : "''")
  const execute = defineOperation(turn(raised), pooler ? pid : undefined)
  return async (session, requests) => {
    const rows = requests.map((request): Row => {
      const label = request.label === undefined ? 'null' : encodeName(request.label)
      return { ...request, label, joins: request.collectJoins() }
    })
    try {
      return await execute(session, rows)
    } catch (cause) {
      if (!session.hasEnded) await undo(session, requests, cause).catch((error) => session.end(error))
      throw isLockTimeout(cause)
        ? new FenceTableLockedError(session.location, describeLocked(schema), { cause })
        : cause
    }
  }
}
