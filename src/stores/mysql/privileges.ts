/** Builds the GRANT statements that permission errors recommend. */
import type { QueryResult } from '../sql-session/driver.js'

export const SELECT_GRANTEE = 'SELECT DATABASE() AS a, CURRENT_USER() AS b'

export const quote = (text: string): string => `'${text.replaceAll("'", "''")}'`

export const quoteIdentifier = (name: string): string => `\`${name.replaceAll('`', '``')}\``

/** `grantee` is the result of `SELECT_GRANTEE`. */
export function formatGrant(privileges: string, table: string, grantee: QueryResult['rows']): string {
  const [database = '', user = ''] = grantee[0] ?? []
  const at = user.lastIndexOf('@')
  const target = `${quoteIdentifier(database)}.${table}`
  return `GRANT ${privileges} ON ${target} TO ${quote(user.slice(0, at))}@${quote(user.slice(at + 1))};`
}
