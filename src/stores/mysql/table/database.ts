/** Keeps the store in one database, although the application may run `USE` on the connections that they share. */

import { StoreUnsafeError } from '../../../errors.js'
import { markPermanent } from '../../../util/permanent-error.js'
import { TABLE as TOKEN_TABLE } from '../keys.js'
import { quoteIdentifier } from '../privileges.js'
import { RECORDS } from '../setup.js'
import { bytes, LEASES, PRUNED } from './statements.js'

const TABLES = `(?:${LEASES}|${PRUNED}|${RECORDS}|${TOKEN_TABLE})`
/** What depends on the connection's database. Statements have users' text only in hexadecimal, so it cannot match. */
const UNQUALIFIED = new RegExp(`(?<= )${TABLES}(?= |$)|DATABASE\\(\\)`, 'g')

interface Configured {
  readonly pool?: Configured
  readonly config?: { readonly connectionConfig?: { readonly database?: unknown } }
}

/**
 * Returns the database in the settings of a `mysql2` pool. `changeUser()` can overwrite it later. A single connection
 * does not count, because a working program can log in to one database, and then move to another for good.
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
  /** On Vitess, a client can select a target such as `@primary`, which statements cannot name. */
  readonly isRouted: boolean
}

const ADVICE =
  'Each database has its own leases, so a key could have two holders. Give the store a pool that stays in the ' +
  'database which now holds your leases, or give connect() a URL that names it. Use that database in every process'

/**
 * Binds the store to the first database that it finds, which every later statement names. That must be the configured
 * database, if there is one: other processes may find either first, and 0.9.5 may have its leases in either. Without
 * one, nothing shows that the first is right, so the store is refused for good when a second appears.
 */
export class DatabaseBinding {
  readonly #configured: string | undefined
  readonly #location: string
  #server: Omit<SeenDatabase, 'name'> = { ignoresCase: false, isRouted: false }
  #first: string | undefined
  #second: string | undefined
  #bound: { readonly identifier: string; readonly literal: string } | undefined

  constructor(configured: string | undefined, location: string) {
    this.#configured = configured
    this.#location = location
  }

  qualify(text: string): string {
    const bound = this.#bound
    if (!bound) return text
    return text.replace(UNQUALIFIED, (name) => (name === 'DATABASE()' ? bound.literal : `${bound.identifier}.${name}`))
  }

  /** Returns why the store must grant no lease, if that is so. */
  checkServer({ name, ...server }: SeenDatabase): StoreUnsafeError | null {
    this.#server = server
    return this.check(name)
  }

  /** As `checkServer`, for the database of a connection that has read the rows for a grant. */
  check(name: string | undefined): StoreUnsafeError | null {
    const configured = this.#server.isRouted ? undefined : this.#configured
    if (name && this.#first === undefined) {
      if (configured && !this.#isSame(name, configured))
        return this.#refuse('the pool is configured for', configured, name)
      this.#first = name
      if (!this.#server.isRouted)
        this.#bound = { identifier: quoteIdentifier(name), literal: `_utf8mb4 ${bytes(name)}` }
    }
    if (this.#first === undefined || configured) return null
    if (name && !this.#isSame(name, this.#first)) this.#second ??= name
    if (this.#second === undefined) return null
    return markPermanent(this.#refuse('the store began in', this.#first, this.#second))
  }

  #isSame(one: string, other: string): boolean {
    return this.#server.ignoresCase ? one.toLowerCase() === other.toLowerCase() : one === other
  }

  #refuse(situation: string, expected: string, found: string): StoreUnsafeError {
    return new StoreUnsafeError(
      `${this.#location}: ${situation} the database ${JSON.stringify(expected)}, but one of its connections has ` +
        `switched to ${JSON.stringify(found)}. ${ADVICE}`,
    )
  }
}
