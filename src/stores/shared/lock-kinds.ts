/** The refusals that keep session locks and the lease table from being mixed in one database by accident. */

import { StoreUnsafeError } from '../../errors.js'
import { forAudience } from '../../util/message-style.js'

const PAGE = 'docs/stores/changing-stores.md'

const EVIDENCE = {
  present: 'the database has their token table',
  hidden: 'this account cannot tell whether the database has their token table',
  connected: 'a client that uses them is connected',
}

/** For a URL without `locks`. A fleet that has moved to the table keeps its token table, so both values are named. */
export const sessionLocksInUse = (location: string, evidence: keyof typeof EVIDENCE): StoreUnsafeError =>
  new StoreUnsafeError(
    `${location}: session locks may be in use, because ${EVIDENCE[evidence]}. A URL without "locks" selects the ` +
      'lease table, and the two kinds do not exclude each other. Make this URL match your other processes: add ' +
      'locks=session if they use session locks, as holdfast 0.9.5 does without the parameter, or locks=table if all ' +
      `of them use the table. Other programs, such as psql, reject the parameter. To do without it, see ` +
      `${PAGE}#from-session-locks-to-the-table`,
  )

/** For a session store, in a database that has a lease table and no token table. */
export const leaseTableInUse = (location: string, database: 'postgres' | 'mysql'): StoreUnsafeError =>
  new StoreUnsafeError(
    `${location}: this client uses session locks, but the database has a lease table, and the two kinds do not ` +
      'exclude each other. If all your other processes use the table, remove locks=session, fencing=none and ' +
      `pooler=session from the URL${forAudience({ cli: '', library: `, or call ${database}TableStore()` })}. ` +
      'If any of them uses session locks, first add locks=table to every URL that selects the table, and then apply ' +
      'the SQL that "holdfast schema" prints for a URL with locks=session. ' +
      `See ${PAGE}#from-the-table-to-session-locks`,
  )
