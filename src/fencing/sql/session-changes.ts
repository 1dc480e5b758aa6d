/**
 * Recognises SQL that may change a session in a way that a rollback does not undo, such as taking an advisory lock.
 * After a write has failed, the view refuses the callback's own cleanup, so the guard closes such a connection.
 *
 * String literals are searched like any other text. Where a literal ends depends on the session's settings, and a wrong
 * guess could hide a statement, whereas a needless match costs only a new connection.
 */

interface Rules {
  /** Matches a lasting effect anywhere in a statement. */
  readonly effect?: RegExp
  /** Matches one comment that the server ignores. Sticky. */
  readonly comment: RegExp
  /** Matches the start of a statement that has no other lasting effect. Sticky. */
  readonly harmlessStart: RegExp
}

const MYSQL: Rules = {
  // A named lock, or an assignment to a variable. A comment can stand between INTO and the variable.
  effect: /(?<![A-Z])GET_(?:READ_|WRITE_)?LOCK|:=|INTO\s*[@/*#-]/i,
  // The server executes a comment that begins with `/*!` or `/*M!`.
  comment: /(?:--|#)[^\n]*|\/\*(?!M?!).*?\*\//sy,
  harmlessStart:
    /(?:SELECT|INSERT|UPDATE|DELETE|REPLACE|WITH|DO|SHOW|EXPLAIN|DESC(?:RIBE)?|SAVEPOINT|RELEASE|ROLLBACK)\b|;|$/iy,
}

/** The PostgreSQL commands that can outlast a rollback. `SET`, `LISTEN`, cursors and temporary tables do not. */
const POSTGRES_EXCEPTIONS = [
  'PREPARE|DEALLOCATE|LOAD',
  // These run SQL that the text does not show.
  'EXECUTE|CALL|DO',
  // What follows the end of the transaction is not rolled back.
  String.raw`COMMIT|END|ABORT|ROLLBACK(?!\s+(?:WORK\s+|TRANSACTION\s+)?TO\b)`,
]

/** Does not match nested comments. `harmlessStart` rejects them too, so such SQL is assumed to change the session. */
const POSTGRES_COMMENT = /--[^\n\r]*|\/\*(?:(?!\/\*).)*?\*\//sy

const POSTGRES: Rules = {
  effect: /pg_(?:try_)?advisory_lock|dblink_connect|origin_session_setup/i,
  comment: POSTGRES_COMMENT,
  harmlessStart: new RegExp(String.raw`(?!(?:${POSTGRES_EXCEPTIONS.join('|')})\b|/\*)`, 'iy'),
}

const BLANK = /[\s(]*/y

/** SQL with more statements and leading comments than this is not scanned further, and is assumed to be a change. */
const MAX_PARTS = 10_000

/** Returns the end of a sticky pattern's match at `index`, or -1. */
function endOfMatch(pattern: RegExp, sql: string, index: number): number {
  pattern.lastIndex = index
  return pattern.test(sql) ? pattern.lastIndex : -1
}

function hasHarmlessStarts({ comment, harmlessStart }: Rules, sql: string, mayHaveSeveral: boolean): boolean {
  let index = 0
  let isFirst = true
  for (let parts = 0; parts < MAX_PARTS; parts++) {
    const start = endOfMatch(BLANK, sql, index)
    index = endOfMatch(comment, sql, start)
    if (index >= 0) {
      // The text is split at every semicolon, even one inside a string. What looks like a comment after it may thus be
      // the rest of that string, and a semicolon in this "comment" could start a real statement.
      if (!isFirst && sql.slice(start, index).includes(';')) return false
      continue
    }
    if (endOfMatch(harmlessStart, sql, start) < 0) return false
    index = mayHaveSeveral ? sql.indexOf(';', start) + 1 : 0
    if (index === 0) return true
    isFirst = false
  }
  return false
}

const mayChange = (rules: Rules, sql: unknown, mayHaveSeveral: boolean): boolean =>
  typeof sql !== 'string' || !hasHarmlessStarts(rules, sql, mayHaveSeveral) || rules.effect?.test(sql) === true

/** `mayHaveSeveral` tells whether the connection accepts several statements in one text. */
export const mayChangeMysqlSession = (sql: unknown, mayHaveSeveral: boolean): boolean =>
  mayChange(MYSQL, sql, mayHaveSeveral)

export const mayChangePostgresSession = (sql: unknown): boolean => mayChange(POSTGRES, sql, true)

/** `CALL` and `DO` are not listed, because PostgreSQL does not let them end a transaction that BEGIN has opened. */
const TRANSACTION_CONTROL: Rules = {
  comment: POSTGRES_COMMENT,
  harmlessStart: /(?!(?:COMMIT|END|PREPARE|ABORT|ROLLBACK|SAVEPOINT)\b|\/\*)/iy,
}

/** Whether the SQL may end a PostgreSQL transaction, or set a savepoint in it. */
export const mayControlTransaction = (sql: unknown): boolean => mayChange(TRANSACTION_CONTROL, sql, true)
