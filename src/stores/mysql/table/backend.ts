import type { TableClient } from '../../sql-table/client.js'
import type { TableBackend } from '../../sql-table/dialect.js'
import type { TableSettings } from '../../sql-table/options.js'
import { promotionWait } from '../../sql-table/promotion-wait.js'
import { isServerLimit } from '../errors.js'
import { watchTables } from '../table-watch.js'
import type { TableReply } from './client.js'
import { DatabaseBinding } from './database.js'
import { MysqlTableDialect } from './dialect.js'
import { type KnownServer, TableExecutor } from './executor.js'
import type { RunningAcquisitions } from './grant-batch.js'
import { LastPoll } from './last-poll.js'
import { isLockWait } from './lock-waits.js'
import { LockedGaps } from './locked-gaps.js'
import { PromotionWatch } from './promotions.js'
import { TableServerInspector } from './server-info.js'
import { LEASES, PRUNED } from './statements.js'

export function mysqlTableBackend(
  client: TableClient<TableReply>,
  { location = client.location, environment, trustRestart }: TableSettings,
  configuredDatabase?: string,
): TableBackend<TableReply> {
  const server: KnownServer = { isPool: client.pool !== undefined }
  const running: RunningAcquisitions = new Set()
  const isDedicated = client.pool?.isDedicated ?? false
  const promotionWatch = new PromotionWatch(location, environment.clock)
  // Nothing changes the database of holdfast's own connections.
  const database = isDedicated ? undefined : new DatabaseBinding(configuredDatabase, location)
  const qualify = (text: string): string => database?.qualify(text) ?? text
  const gaps = client.pool && new LockedGaps(client.pool, environment.clock, qualify)
  const lastPoll = new LastPoll(environment.clock)
  const inspector = new TableServerInspector(isDedicated, environment.clock, database)
  const waitOf = promotionWait({ trustRestart })
  const shared = { environment, lastPoll, promotionWatch, waitOf, running, isDedicated, gaps, inspector, database }
  const tables = watchTables({ [LEASES]: 'leases', [PRUNED]: 'tokens' })
  return {
    name: 'mysql-table',
    location,
    client,
    transactionView: 'in information_schema.innodb_trx or with SHOW PROCESSLIST',
    lockHint: 'mysqldump locks every table unless it is run with --single-transaction',
    dialect: (query, connection) =>
      new MysqlTableDialect(
        new TableExecutor(
          ([sent]) => tables.observe(location, sent.text, query([{ ...sent, text: qualify(sent.text) }])),
          location,
          environment.clock,
          server,
        ),
        shared,
        connection,
      ),
    tables,
    isServerLimit,
    isConnectionLimit: isServerLimit,
    isLockWait,
    knownLock: (key) => gaps?.knownLock(key),
    explainTimeout: () => promotionWatch.explainTimeout(),
    onWarning: promotionWatch.warnings.subscribe,
  }
}
