import { messageText, type TableClient } from '../../sql-table/client.js'
import type { TableBackend } from '../../sql-table/dialect.js'
import type { TableSettings } from '../../sql-table/options.js'
import { promotionWait } from '../../sql-table/promotion-wait.js'
import { codeOf, isServerLimit, SQLSTATE } from '../errors.js'
import { watchTables } from '../table-watch.js'
import { PostgresTableDialect } from './dialect.js'
import { TableExecutor } from './executor.js'
import type { TableReply } from './pool.js'
import { KeyReuse } from './reuse.js'
import { ServerInspector } from './server-info.js'
import { tableStatements } from './statements.js'

export function postgresTableBackend(
  client: TableClient<TableReply>,
  schema: string,
  { location = client.location, environment, trustRestart }: TableSettings,
): TableBackend<TableReply> {
  const shared = {
    schema,
    sql: tableStatements(schema),
    inspector: new ServerInspector(schema),
    reuse: new KeyReuse(),
    waitOf: promotionWait({ trustRestart }),
  }
  const tables = watchTables(schema, { leases: 'leases', lease_fences: 'tokens' })
  return {
    name: 'postgres-table',
    location,
    client,
    transactionView: 'in pg_stat_activity',
    dialect: (query, connection) =>
      new PostgresTableDialect(
        new TableExecutor(
          (message) => tables.observe(location, messageText(message), query(message)),
          location,
          environment,
        ),
        shared,
        !!connection,
      ),
    tables,
    isServerLimit,
    isConnectionLimit: (error) => codeOf(error) === SQLSTATE.tooManyConnections,
    isLockWait: (error) => codeOf(error) === SQLSTATE.lockNotAvailable,
  }
}
