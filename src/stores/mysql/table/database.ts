/** Keeps the store in one database, although the application may run `USE` on the connections that they share. */

import { errorMessage } from '../../../util/error-message.js'
import type { Warn } from '../../../util/warnings.js'
import { TABLE as TOKEN_TABLE } from '../keys.js'
import { quoteIdentifier } from '../privileges.js'
import { RECORDS } from '../setup.js'
import { bytes, LEASES, PRUNED } from './statements.js'

const TABLES = `(?:${LEASES}|${PRUNED}|${RECORDS}|${TOKEN_TABLE})`
/** What depends on the connection's database. Statements have users' text only in hexadecimal, so it cannot match. */
const UNQUALIFIED = new RegExp(`(?<= )${TABLES}(?= |$)|DATABASE\\(\\)`, 'g')
const MISSING_TABLE = new RegExp(`Table '(.+?)\\.${TABLES}' doesn't exist`)

interface Configured {
  readonly pool?: Configured
  readonly config?: { readonly connectionConfig?: { readonly database?: unknown } }
}

/**
 * Returns the database in the settings of a `mysql2` pool. `changeUser()` can overwrite it later. A single connection
 * does not count, because a working program can move it to another database for good, and its leases with it.
 */
export function configuredDatabase(client: object): string | undefined {
  const { config } = (client as Configured).pool ?? (client as Configured)
  const database = config?.connectionConfig?.database
  return typeof database === 'string' ? database : undefined
}

/** What a server check found on its connection. */
export interface SeenDatabase {
  /** Empty if no database is selected. */
  readonly name: string
  readonly ignoresCase: boolean
  /** On Vitess, a client can select a target such as `@primary`, and errors name the database behind it. */
  readonly isRouted: boolean
}

/**
 * Binds the store to the configured database if that is also the first one seen. Otherwise the leases of a working
 * program may be elsewhere, so statements go on using the database of their connection.
 */
export class DatabaseBinding {
  readonly #configured: string | undefined
  readonly #location: string
  readonly #warn: Warn
  #first: SeenDatabase | undefined
  #bound: { readonly identifier: string; readonly literal: string } | undefined

  constructor(configured: string | undefined, location: string, warn: Warn) {
    this.#configured = configured
    this.#location = location
    this.#warn = warn
  }

  qualify(text: string): string {
    const bound = this.#bound
    if (!bound) return text
    return text.replace(UNQUALIFIED, (name) => (name === 'DATABASE()' ? bound.literal : `${bound.identifier}.${name}`))
  }

  observe(seen: SeenDatabase): void {
    if (!seen.name) return
    if (this.#first) return void this.#warnIfOther(seen.name)
    this.#first = seen
    if (!seen.isRouted && hasName(seen, this.#configured))
      this.#bound = { identifier: quoteIdentifier(seen.name), literal: `_utf8mb4 ${bytes(seen.name)}` }
  }

  /** Warns, and returns `true`, if a table is missing because the statement ran in another database. */
  reportsOtherDatabase(missingTable: unknown): boolean {
    const name = MISSING_TABLE.exec(errorMessage(missingTable))?.[1]
    return name !== undefined && !this.#first?.isRouted && this.#warnIfOther(name)
  }

  #warnIfOther(name: string): boolean {
    if (this.#bound || !this.#first || hasName(this.#first, name)) return false
    const [first, other] = [this.#first.name, name].map((each) => JSON.stringify(each))
    this.#warn(
      'HOLDFAST_DATABASE_CHANGED',
      `${this.#location}: the store began in the database ${first}, but one of its connections now uses ${other}. ` +
        'Each database has its own leases, so a key can have two holders. Instead of sharing the pool, ' +
        'give connect() a URL that names the database which now holds your leases. ' +
        'Use the same URL in every process.',
    )
    return true
  }
}

const hasName = ({ name, ignoresCase }: SeenDatabase, other: string | undefined): boolean =>
  ignoresCase ? name.toLowerCase() === other?.toLowerCase() : name === other
