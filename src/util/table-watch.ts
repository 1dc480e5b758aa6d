/** Notices that a SQL table has been dropped, from the statements that a store or guard sends anyway. */
import { errorMessage } from './error-message.js'
import { StoreWarnings } from './warnings.js'

/** What follows when a table with these contents is dropped. */
const CONSEQUENCES = {
  leases: 'The leases in it are gone, so a key can have two holders',
  tokens: 'The highest fencing tokens were recorded there, so a new token may be lower than an earlier one',
  records: "The jobs' slots, pauses and histories were recorded there, so a job can run again for the same time",
  guard: "The guard's tokens were recorded there, so it can accept the write of a former holder",
}

export interface WatchedTable {
  /** The name as the statements write it, after a space. */
  readonly sql: string
  /** The name without its schema or quotes, as the server's errors give it. */
  readonly name: string
  readonly contents: keyof typeof CONSEQUENCES
}

/**
 * Warns if a table is missing after a statement on it has succeeded. A table that has yet to be created causes no
 * warning. Nothing is refused, because an application's tests may reset the database under a running client.
 */
export class TableWatch {
  readonly warnings = new StoreWarnings()
  readonly #tables: readonly WatchedTable[]
  readonly #isMissing: (error: unknown) => boolean
  /** Replaced on each change, so that a statement can keep the list from when it was sent. */
  #unused: readonly WatchedTable[]

  constructor(tables: readonly WatchedTable[], isMissing: (error: unknown) => boolean) {
    this.#tables = tables
    this.#unused = tables
    this.#isMissing = isMissing
  }

  /** Call this as the statement is sent. Returns `reply` itself. */
  observe<Reply>(location: string, text: string, reply: Promise<Reply>): Promise<Reply> {
    // The error of a statement that was sent before a table's creation can arrive after another statement's success.
    const unused = this.#unused
    const isInText = ({ sql }: WatchedTable) => text.includes(sql) && withoutStrings(text).includes(` ${sql}`)
    reply.then(
      () => {
        if (this.#unused.some(isInText)) this.#unused = this.#unused.filter((table) => !isInText(table))
      },
      (error) => {
        if (!this.#isMissing(error)) return
        const suspects = suspectsOf(error, this.#tables.filter(isInText))
        if (!suspects.some((table) => unused.includes(table)) && suspects[0]) this.#warn(location, suspects[0])
      },
    )
    return reply
  }

  #warn(location: string, { sql, contents }: WatchedTable): void {
    this.warnings.warn(
      'HOLDFAST_TABLE_DROPPED',
      `${location}: table ${sql} was dropped while this process was using it, probably by a schema tool such as an ` +
        `ORM's migration or schema update. ${CONSEQUENCES[contents]}. Exclude holdfast's tables in that tool's ` +
        'settings, as shown in the guide "ORMs and migrations".',
      // The two tables of a table store are usually dropped together.
      contents === 'tokens' ? 'leases' : contents,
    )
  }
}

/** A table's name in a string, as in a search of the catalog, says nothing about the table. Quoted names are kept. */
const withoutStrings = (text: string): string => text.replace(/("[^"]*"|`[^`]*`)|'[^']*'/g, '$1')

/** The server names the missing table, but a client's own message may name none, or quote the whole statement. */
function suspectsOf(error: unknown, tables: readonly WatchedTable[]): readonly WatchedTable[] {
  const named = tables.filter(({ name }) => errorMessage(error).includes(name))
  return named.length > 0 ? named : tables
}
