/** Detects connection poolers that would share a session, and therefore its locks, between clients. */
import { StoreUnsafeError } from '../../../errors.js'
import { storeOption } from '../../../util/message-style.js'
import type { DriverConnection } from '../../sql-session/driver.js'
import type { Executor } from '../../sql-session/operations.js'
import { useTableStore } from '../../sql-session/remedies.js'
import { SESSIONS } from '../keys.js'
import type { Facts } from './facts.js'

/** The address that the client connected to, and the backend process ID announced during the handshake. */
export type Endpoint = Pick<DriverConnection, 'host' | 'port' | 'pid'>

const sessionOption = (): string => storeOption("pooler: 'session'", '?pooler=session')

/** Explains why an endpoint is unsuitable, or returns `null`. `isDeclared` is whether the `pooler` option is set. */
export function describePooler(
  { host = '', port, pid }: Endpoint,
  facts: Pick<Facts, 'pid' | 'neon'>,
  isDeclared: boolean,
): string | null {
  const remedy = `set ${sessionOption()}, or ${useTableStore('postgres')}`
  const shares = 'is a pooler in transaction mode, which shares locks between clients'
  if (facts.neon && /^ep-[^.]+-pooler\./i.test(host))
    return `this Neon endpoint ${shares}. Remove "-pooler" from the host name and ${remedy}`
  if (/\.supabase\.com?$/i.test(host) && port === 6_543)
    return `port 6543 of Supabase ${shares}. Use port 5432 and ${remedy}`
  if (isDeclared || pid === undefined || pid === facts.pid) return null
  if (facts.neon)
    return (
      "Neon's proxy was detected, which looks like a connection pooler. The direct endpoint (no " +
      `"-pooler" in the host name) gives each client its own session: use it and ${remedy}`
    )
  return (
    'a connection pooler was detected, which may share locks between clients. If it is in session mode ' +
    `(as are RDS Proxy and port 5432 of Supabase), set ${sessionOption()}. ` +
    `Otherwise connect to the server directly, or ${useTableStore('postgres')}`
  )
}

export const describeUnchecked = (): string =>
  'the client does not report its processID, so a pooler that shares locks between clients would go unnoticed. ' +
  `If there is none, set ${sessionOption()}`

export const describeSharedSession = (evidence: string): string =>
  `the pooler is not in session mode, or does not reset sessions (${evidence}). ${sessionOption()} is unsafe with a ` +
  'pooler in transaction mode, which shares locks between clients. Use session mode or a direct connection, or ' +
  useTableStore('postgres')

export const sharedSessionError = (location: string, evidence: string): StoreUnsafeError =>
  new StoreUnsafeError(`${location}: ${describeSharedSession(evidence)}`)

/** Takes the `SESSIONS` lock on backend `pid`. Returns an error if another client already did, or it is not reached. */
export async function claimBackend(session: Executor, pid: number): Promise<StoreUnsafeError | null> {
  // The lock makes the session visible to `list`, so it must be listening too.
  const claimed = await session.run({
    text: `listen holdfast_${pid}; select case when pg_backend_pid() = ${pid} and not exists(
        select from pg_locks where pid = ${pid} and locktype = 'advisory' and objsubid = 1
          and (classid::bigint << 32) | objid::bigint = ${SESSIONS}
      ) then pg_try_advisory_lock_shared(${SESSIONS})::text end`,
  })
  return claimed === '' ? sharedSessionError(session.location, 'another client uses the same backend') : null
}
