/**
 * Reads a user's privileges on a table from `SHOW GRANTS`. A statement that tried them would wait for the table's
 * metadata lock, which a backup can hold for hours, and `information_schema` omits the privileges of roles.
 */
import type { QueryResult } from '../sql-session/driver.js'

const PRIVILEGES = ['SELECT', 'INSERT', 'UPDATE', 'DELETE', 'CREATE']

/** The quotes depend on the session's settings. */
const NAME = '`(?:[^`]|``)*`|"(?:[^"]|"")*"|[^\\s.`"]+'
const LINE = new RegExp(`^(GRANT|REVOKE) (.+?) ON (${NAME})\\.(${NAME}) (?:TO|FROM) `)

function unquote(name: string): string {
  const [quote = ''] = /^[`"]/.exec(name) ?? []
  return quote ? name.slice(1, -1).replaceAll(quote + quote, quote) : name
}

/** A grant on a whole database can have the wildcards of LIKE. */
function matches(pattern: string, database: string): boolean {
  const source = pattern.replace(/\\?./gs, (part) => {
    if (part === '%' || part === '_') return part === '%' ? '.*' : '.'
    return RegExp.escape(part.slice(-1))
  })
  return pattern === database || new RegExp(`^${source}$`, 'is').test(database)
}

/**
 * Returns those of SELECT, INSERT, UPDATE, DELETE and CREATE that `grants` gives on the table. Returns `null` if it
 * gives none anywhere in the database. The user then has access by other means, such as the grants of another account.
 */
export function privilegesOn(grants: QueryResult['rows'], database: string, table: string): Set<string> | null {
  const global = new Set<string>()
  const local = new Set<string>()
  let isListed = false
  for (const [line = ''] of grants) {
    const [, verb, list = '', scope = '', object = ''] = LINE.exec(line) ?? []
    if (!verb || !(scope === '*' || matches(unquote(scope), database))) continue
    // A partial revoke has no wildcards.
    if (verb === 'REVOKE' && unquote(scope) !== database) continue
    const named = list.replace(/ \(.*?\)/g, '').split(/, ?/)
    for (const privilege of PRIVILEGES.filter((each) => named.includes(each) || named.includes('ALL PRIVILEGES'))) {
      isListed = true
      // MySQL lists a partial revoke after the global grant that it restricts.
      if (verb === 'REVOKE') global.delete(privilege)
      else if (scope === '*') global.add(privilege)
      else if (object === '*' || unquote(object) === table) local.add(privilege)
    }
  }
  return isListed ? new Set([...global, ...local]) : null
}
