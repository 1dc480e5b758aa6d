/**
 * Keeps the table store's statements from waiting for another transaction's locks. The default wait is 50 s, and a
 * batch that waits also keeps its other rows locked. A session variable would change the application's connection.
 */

import { ERRNO, serverErrno } from '../errors.js'

/** The server's syntax for not waiting. `none` stands for older versions, and for servers such as TiDB and Vitess. */
export type NoWaitSyntax = 'mariadb' | 'mysql' | 'none'

export const isLockWait = (error: unknown): boolean =>
  [ERRNO.lockWaitTimeout, ERRNO.lockNowait].includes(serverErrno(error))

export function noWaitSyntaxOf(version: string): NoWaitSyntax {
  const [major = 0, minor = 0] = version.split('.').map(Number)
  if (/mariadb/i.test(version)) return major * 100 + minor >= 1003 ? 'mariadb' : 'none'
  return major >= 8 && !/tidb|vitess/i.test(version) ? 'mysql' : 'none'
}

/** A statement on the store's tables. */
export interface Statement {
  readonly locksRows: boolean
  /** `prefixesReads` is off for a wrapper around a driver, which may recognize a query by its first word. */
  text(syntax: NoWaitSyntax, prefixesReads?: boolean): string
}

export const textOf = (statement: Statement | string, syntax: NoWaitSyntax = 'none', prefixesReads = false): string =>
  typeof statement === 'string' ? statement : statement.text(syntax, prefixesReads)

/**
 * MariaDB executes this comment. ProxySQL cannot parse a bare `SET STATEMENT`, so it would tie the connection to the
 * writers and reject every later read that its rules send to a replica.
 */
const MARIADB_PREFIX = '/*M! SET STATEMENT innodb_lock_wait_timeout = 0, lock_wait_timeout = 1 FOR */ '

function begin(verb: string, syntax: NoWaitSyntax): string {
  if (syntax === 'mariadb') return `${MARIADB_PREFIX}${verb}`
  return syntax === 'mysql' ? `${verb} /*+ SET_VAR(lock_wait_timeout = 1) */` : verb
}

/** The locking clause of a query inside a write. */
export const forUpdate = (syntax: NoWaitSyntax): string => (syntax === 'mysql' ? 'FOR UPDATE NOWAIT' : 'FOR UPDATE')

const beginRead = (syntax: NoWaitSyntax, prefixesReads = false): string =>
  syntax === 'mariadb' && !prefixesReads ? 'SELECT' : begin('SELECT', syntax)

/** A proxy may send this read to a replica, so its result can only suggest which rows to visit. */
export const selectHint = (body: string): Statement => ({
  locksRows: false,
  text: (syntax, prefixesReads) => `${beginRead(syntax, prefixesReads)} ${body}`,
})

/**
 * Proxies that split reads send a statement to the primary if it ends with `FOR UPDATE`. That clause does not apply to
 * the tables of a subquery, so it locks nothing and needs no privilege.
 */
const onPrimary = (body: string, clauses: string): string => `* FROM (SELECT ${body}) latest ${clauses} FOR UPDATE`

/** The limit stays outside the subquery, which would otherwise need a temporary table. */
export const select = (body: string, limit: number, lock?: 'FOR UPDATE' | 'FOR UPDATE SKIP LOCKED'): Statement => ({
  locksRows: lock !== undefined,
  text(syntax, prefixesReads) {
    if (syntax === 'none') return `SELECT ${body} LIMIT ${limit}${lock ? ` ${lock}` : ''}`
    const noWait = lock === 'FOR UPDATE' && (syntax === 'mysql' || !prefixesReads) && 'NOWAIT'
    const rows = [body, lock, noWait].filter(Boolean).join(' ')
    return `${beginRead(syntax, prefixesReads)} ${onPrimary(rows, `LIMIT ${limit}`)}`
  },
})

/** Selects the rows with the lowest IDs. The column `a` must be the ID in hexadecimal. */
export const selectPage = (body: string, limit: number): Statement => ({
  locksRows: false,
  text(syntax, prefixesReads) {
    const page = `${body} ORDER BY id LIMIT ${limit}`
    if (syntax === 'none') return `SELECT ${page}`
    return `${beginRead(syntax, prefixesReads)} ${onPrimary(page, `ORDER BY UNHEX(a) LIMIT ${limit}`)}`
  },
})

export const write = (verb: 'INSERT' | 'UPDATE' | 'DELETE', body: (syntax: NoWaitSyntax) => string): Statement => ({
  locksRows: true,
  text: (syntax) => `${begin(verb, syntax)} ${body(syntax)}`,
})
