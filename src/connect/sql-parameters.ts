/** The URL parameters that PostgreSQL and MySQL share. */
import { InputError } from './input-error.js'
import {
  type Aliases,
  choice,
  connectTimeoutIn,
  duration,
  flag,
  ignored,
  integer,
  nonEmpty,
  type ParameterTable,
  type Query,
} from './parameters.js'
import { invalidUrl } from './url-parts.js'

export interface SqlParameters {
  readonly locks?: 'session' | 'table'
  readonly maxTtlMs?: number
  readonly fencing?: 'none'
  readonly maxConnections?: number
  readonly connectTimeoutMs?: number
  readonly trustRestart?: boolean
  readonly location?: string
}

export const SQL_PARAMETERS: ParameterTable<SqlParameters> = {
  locks: choice('locks', ['session', 'table']),
  maxTtlMs: duration('max-ttl'),
  fencing: choice('fencing', ['none']),
  maxConnections: integer('max-connections', /^[1-9]\d{0,8}$/, 'a positive whole number'),
  connectTimeoutMs: duration('connect-timeout'),
  trustRestart: flag('trust-restart'),
  location: nonEmpty('location'),
}

export const SQL_ALIASES: Aliases = {
  connect_timeout: connectTimeoutIn('s'),
  // Settings of Prisma, Rails, Doctrine and other ORMs. None affects encryption or selects a server.
  ...ignored(`schema pgbouncer connection_limit pool_timeout socket_timeout statement_cache_size
    max_connection_lifetime max_idle_connection_lifetime pool pool_size reconnect encoding prepared_statements
    serverVersion charset timezone`),
}

type KindParameters = Pick<SqlParameters, 'locks' | 'fencing'> & { readonly pooler?: 'session' }

/**
 * Whether nothing in the URL names the kind of locks. A description leaves `locks` unset then, so that the threads and
 * commands that get its URL make the same checks.
 */
export const isKindAssumed = ({ locks, fencing, pooler }: KindParameters): boolean => !(locks ?? fencing ?? pooler)

export const lockKindOf = (parameters: KindParameters): 'session' | 'table' =>
  parameters.locks ?? (isKindAssumed(parameters) ? 'table' : 'session')

export const describeLockKind = ({ parameters }: { readonly parameters: KindParameters }): string =>
  lockKindOf(parameters) === 'table'
    ? 'This URL selects table leases, which are separate from the session locks of clients with locks=session.'
    : 'This URL selects session locks, which are separate from the leases of clients that use the table.'

/** A quorum works without a minority of its members, so nobody would notice that those refuse the assumed kind. */
export function assertMemberNamesKind(name: string, parameters: KindParameters): void {
  if (isKindAssumed(parameters))
    throw new InputError(
      `${name} is a member of a quorum, so its URL must name the kind of locks. Add locks=session if the quorum has ` +
        'used this URL with holdfast 0.9.5 or earlier, and otherwise locks=table',
    )
}

export function validateLockKind(url: string, query: Query): void {
  const sessionOnly = ['fencing', 'pooler'].find((name) => query.has(name))
  if (sessionOnly && query.get('locks')?.toLowerCase() === 'table')
    throw invalidUrl(url, `${sessionOnly} applies only to session locks; remove it to use locks=table`)
}
