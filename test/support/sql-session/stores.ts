import type { Store } from '../../../src/index.js'
import type { SessionStoreOptions } from '../../../src/stores/sql-session/options.js'
import type { Database } from './takeover.js'

/** Opens a PostgreSQL or MySQL store, loading only its driver. `beforeConnect` runs before each new connection. */
export async function openSessionStore(
  { kind, config }: Database,
  given: SessionStoreOptions = {},
  beforeConnect: () => Promise<unknown> = async () => {},
): Promise<Store> {
  const options = { trustRestart: true, ...given }
  if (kind === 'mysql') {
    const [mysql, { mysqlStore }] = await Promise.all([import('mysql2'), import('../../../src/stores/mysql.js')])
    return mysqlStore(() => beforeConnect().then(() => mysql.createConnection(config)), options)
  }
  const [{ default: pg }, { postgresStore }] = await Promise.all([
    import('pg'),
    import('../../../src/stores/postgres.js'),
  ])
  return postgresStore(() => beforeConnect().then(() => new pg.Client(config)), options)
}
