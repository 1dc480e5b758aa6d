/** Advice that the PostgreSQL and MySQL error messages share. */
import { forAudience } from '../../util/message-style.js'

/** Recommends the table store. Table leases and session locks ignore each other, so a rolling deploy is unsafe. */
export const useTableStore = (database: 'postgres' | 'mysql'): string =>
  `follow docs/stores/changing-stores.md to switch all clients to ${forAudience({
    library: `the lease table (${database}TableStore)`,
    cli: 'the lease table',
  })}`

/** Completes "If a replica is promoted, ...". */
export const UNBOUNDED_OVERLAP = 'a key can have two holders for as long as clients still reach the old primary'
