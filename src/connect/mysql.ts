import type { Store } from '../store.js'
import { poolsWithoutKind } from '../stores/sql-table/client.js'
import type { Warn } from '../util/warnings.js'
import { RESTART_GRACE_MAX_TTL, type StoreAdapter, serverId } from './adapter.js'
import { withCleanup, withExplanation, withWarnings } from './extend-store.js'
import { formatMysqlUrl, type MysqlDescription, parseMysqlUrl } from './mysql-url.js'
import { assertMemberNamesKind, describeLockKind, isKindAssumed, lockKindOf, SQL_PARAMETERS } from './sql-parameters.js'
import { tlsDefaultsIf } from './tls-defaults.js'
import { formatHosts } from './url-parts.js'

function describe(store: MysqlDescription): string {
  const server = store.transport.socket || formatHosts(store.endpoints)
  return `mysql at ${server}${store.database && `, database ${store.database}`}`
}

async function open(description: MysqlDescription, trustRestart: boolean, warn: Warn): Promise<Store> {
  const { mysqlStore, mysqlTableStore } = await import('../stores/mysql.js')
  const { createConnect, createPool } = await import('./mysql-client.js')
  const { locks, ...parameters } = description.parameters
  const options = { location: describe(description), ...parameters, ...(trustRestart && { trustRestart }) }
  if (lockKindOf(description.parameters) === 'session') {
    const { connect, tls, close } = createConnect(description, warn)
    return withCleanup(withExplanation(mysqlStore(connect, options), tls), close)
  }
  const { maxConnections, ...tableOptions } = options
  const { pool, tls, close } = createPool(description, warn)
  if (isKindAssumed(description.parameters)) poolsWithoutKind.add(pool)
  return withCleanup(withExplanation(mysqlTableStore(pool, tableOptions), tls), close)
}

export const mysqlAdapter: StoreAdapter<MysqlDescription> = {
  schemes: { mysql: parseMysqlUrl, mariadb: parseMysqlUrl },
  parameters: SQL_PARAMETERS,
  restartGrace: true,
  usesDriver: true,
  forceRevokeOnly: ({ parameters }) => lockKindOf(parameters) === 'session',
  maxTtl: RESTART_GRACE_MAX_TTL,
  format: formatMysqlUrl,
  describe,
  describeLockKind,
  async migration({ credentials, parameters }) {
    const { mysqlMigration } = await import('../stores/mysql/migration.js')
    const user = credentials?.username
    const kind = { locks: lockKindOf(parameters), isAssumed: isKindAssumed(parameters) }
    return { role: user && `${user}@%`, statements: (roles) => mysqlMigration({ ...kind, roles }) }
  },
  // Without `ssl`, the server's certificate is not checked.
  inheritedSettings: ({ transport: { ssl } }) => tlsDefaultsIf(ssl && ssl !== 'false'),
  open: (description, { trustRestart }) => withWarnings((warn) => open(description, trustRestart, warn)),
  quorumMember(store) {
    const name = describe({ ...store, database: '' })
    assertMemberNamesKind(name, store.parameters)
    return { serverId: store.transport.socket || serverId(store.kind, store.endpoints), name }
  },
}
