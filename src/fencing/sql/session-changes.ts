/**
 * Recognises SQL that may change a session in a way that a rollback does not undo. A failed write refuses the statement
 * that would undo such a change, so the guard closes the connection instead.
 *
 * A needless match costs only a login, so string literals are searched like any other text. Their extent depends on
 * settings of the session, and a wrong guess about it could hide a statement.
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

/** A rollback undoes everything else, including `SET`, `LISTEN`, cursors and temporary tables. */
const POSTGRES_EXCEPTIONS = [
  'PREPARE|DEALLOCATE|LOAD',
  // These run SQL that the text does not show.
  'EXECUTE|CALL|DO',
  // What follows the end of the transaction is not rolled back.
  String.raw`COMMIT|END|ABORT|ROLLBACK(?!\s+(?:WORK\s+|TRANSACTION\s+)?TO\b)`,
]

/** A nested comment does not match, and is then not a harmless start either. */
const POSTGRES_COMMENT = /--[^\n\r]*|\/\*(?:(?!\/\*).)*?\*\//sy

const POSTGRES: Rules = {
  effect: /pg_(?:try_)?advisory_lock|dblink_connect|origin_session_setup/i,
  comment: POSTGRES_COMMENT,
  harmlessStart: new RegExp(String.raw`(?!(?:${POSTGRES_EXCEPTIONS.join('|')})\b|/\*)`, 'iy'),
}

const BLANK = /[\s(]*/y

/** Limits the time that one text takes. With more statements and leading comments than this, it counts as a change. */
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
      // If the previous semicolon was part of a string, this is not a comment, and could contain a statement.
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

/** Inside a transaction, PostgreSQL does not let a procedure or a `DO` block end it. */
const TRANSACTION_CONTROL: Rules = {
  comment: POSTGRES_COMMENT,
  harmlessStart: /(?!(?:COMMIT|END|PREPARE|ABORT|ROLLBACK|SAVEPOINT)\b|\/\*)/iy,
}

/** Whether the SQL may end a PostgreSQL transaction, or set a savepoint in it. */
export const mayControlTransaction = (sql: unknown): boolean => mayChange(TRANSACTION_CONTROL, sql, true)
