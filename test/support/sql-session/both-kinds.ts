import { mysqlMigration } from '../../../src/stores/mysql/migration.js'
import { postgresMigration } from '../../../src/stores/postgres/migration.js'
import type { MariadbServer } from '../servers/mariadb.js'
import { PostgresServer } from '../servers/postgres.js'

/**
 * Applies the migration of session locks. A test that uses both kinds of locks in one database needs it, because
 * session locks are refused if the table store happens to come first.
 */
export async function allowBothKinds(
  server: PostgresServer | MariadbServer,
  { database = server.config.database, schema = 'holdfast', roles = [] as string[] } = {},
): Promise<void> {
  const options = { locks: 'session', roles } as const
  if (server instanceof PostgresServer) await server.sql(postgresMigration(options, schema).join('; '), { database })
  else await server.sql(`USE ${database}`, ...mysqlMigration(options))
}
