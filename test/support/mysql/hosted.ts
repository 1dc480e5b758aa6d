/** Imitates the documented restrictions of hosted services in front of a real server. */
import type { Pool } from 'mysql2/promise'
import { rowsOnly } from './table-fixture.js'

const serverError = (errno: number, message: string) => Object.assign(new Error(message), { errno, sqlState: 'HY000' })
const UNSUPPORTED = /_LOCK\(|^SHOW (SLAVE|REPLICA)|^(CALL|SET|LOCK) |SHARE MODE|FOR SHARE|@@in_transaction/

/** TiDB lacks replication statements and shared locks, and reports write conflicts. Needs a MariaDB pool. */
export function likeTidb(pool: Pool) {
  let updates = 0
  return rowsOnly(pool, (text) => {
    if (UNSUPPORTED.test(text)) throw serverError(1235, "This version of TiDB doesn't yet support this statement")
    if (text.startsWith('UPDATE') && ++updates % 7 === 0) throw serverError(9007, 'Write conflict')
    return text.replace('@@version', "'8.0.11-TiDB-v8.5.0'").replace('@@tidb_current_ts', '@@in_transaction')
  })
}

/** Vitess rejects lock functions in expressions, and PlanetScale's safe migrations forbid DDL. */
export function likePlanetScale(pool: Pool) {
  return rowsOnly(pool, (text) => {
    if (UNSUPPORTED.test(text)) throw serverError(1105, 'VT12001: unsupported')
    if (text.startsWith('CREATE')) throw serverError(1105, 'direct DDL is disabled')
    return text.replace('@@version', "'8.0.40-Vitess'")
  })
}
