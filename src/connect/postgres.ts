import type { Store } from '../store.js'
import { poolsWithoutKind } from '../stores/sql-table/client.js'
import { type Address, formatAddress } from '../util/address.js'
import type { Warn } from '../util/warnings.js'
import { RESTART_GRACE_MAX_TTL, type StoreAdapter, serverId } from './adapter.js'
import { withCleanup, withWarnings } from './extend-store.js'
import { postgresSettings } from './postgres-defaults.js'
import {
  driverParameters,
  formatPostgresUrl,
  PARAMETERS,
  type PostgresDescription,
  parsePostgresUrl,
} from './postgres-url.js'
import { assertMemberNamesKind, describeLockKind, isKindAssumed, lockKindOf } from './sql-parameters.js'

/** Returns the address that the driver uses. The host may be a socket directory. */
function addressOf(store: PostgresDescription): Address {
  const query = driverParameters(store)
  const [endpoint] = store.endpoints
  return {
    host: query.get('host') || endpoint?.host || process.env.PGHOST || 'its default address',
    port: Number(query.get('port') || endpoint?.port || process.env.PGPORT || 5_432),
  }
}

function describe(store: PostgresDescription): string {
  const address = addressOf(store)
  const server = store.endpoints.length === 0 && address.port === 5_432 ? address.host : formatAddress(address)
  return `postgres at ${server}${store.database && `, database ${store.database}`}`
}

async function open(description: PostgresDescription, trustRestart: boolean, warn: Warn): Promise<Store> {
  const { postgresStore, postgresTableStore } = await import('../stores/postgres.js')
  const { createClientClass, createPool } = await import('./postgres-client.js')
  const { locks, maxConnections, ...parameters } = description.parameters
  const options = { location: describe(description), ...parameters, ...(trustRestart && { trustRestart }) }
  if (lockKindOf(description.parameters) === 'table') {
    const { pool, close } = createPool(description, warn)
    if (isKindAssumed(description.parameters)) poolsWithoutKind.add(pool)
    return withCleanup(postgresTableStore(pool, options), close)
  }
  const Client = createClientClass(description, warn)
  // Not every pooler is known to handle a pipeline. Versions of pg that have none ignore the setting.
  return postgresStore(() => new Client({ pipeline: !parameters.pooler }), options)
}

export const postgresAdapter: StoreAdapter<PostgresDescription> = {
  schemes: { postgres: parsePostgresUrl, postgresql: parsePostgresUrl },
  parameters: PARAMETERS,
  restartGrace: true,
  usesDriver: true,
  maxTtl: RESTART_GRACE_MAX_TTL,
  format: formatPostgresUrl,
  describe,
  describeLockKind,
  async migration(store) {
    const { postgresMigration } = await import('../stores/postgres/migration.js')
    const locks = lockKindOf(store.parameters)
    return {
      role: driverParameters(store).get('user') || store.credentials?.username,
      statements: (roles) => postgresMigration({ locks, roles }, store.parameters.schema),
    }
  },
  inheritedSettings: postgresSettings,
  open: (description, { trustRestart }) => withWarnings((warn) => open(description, trustRestart, warn)),
  quorumMember(store) {
    const name = describe({ ...store, database: '' })
    assertMemberNamesKind(name, store.parameters)
    return { serverId: serverId(store.kind, [addressOf(store)]), name }
  },
}
