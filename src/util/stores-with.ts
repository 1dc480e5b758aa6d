/**
 * The built-in stores that have a capability, for advice. Pass a phrase with two forms to `forAudience`. A test
 * compares the phrases with the stores' traits and options.
 */
export const STORES_WITH = {
  /** Detached leases, lock delays and minimum holds. */
  expiry: {
    library: 'Redis, etcd, SQLite, Kubernetes, MongoDB, DynamoDB, ' + 'postgresTableStore or mysqlTableStore',
    cli: 'Redis, etcd, SQLite, Kubernetes, MongoDB, DynamoDB, or the lease table of PostgreSQL or MySQL',
  },
  /** A TTL of any length without a restart grace period to match. */
  longTtl: {
    library: 'postgresTableStore or mysqlTableStore',
    cli: 'the lease table of PostgreSQL or MySQL',
  },
  /** Session locks that a watchdog can keep. */
  carrier: 'a single PostgreSQL or MySQL server',
  restartGrace: 'Redis, PostgreSQL, MySQL',
} as const
