/** Detects a client that has switched databases with SELECT, which the store's own connections do not follow. */
import type { RedisClient } from './client.js'
import type { Settings } from './options.js'

/** Reports the database that the application's client has selected: at once, later, or never if it is unknown. */
export type ReadSelectedDatabase = (report: (selected: number) => void, now: number) => void

/** Returns a check to run before each acquisition, or `undefined` if none is needed. */
export function createDatabaseCheck(
  { place, database = 0, readSelectedDatabase }: Omit<RedisClient, 'connect'>,
  settings: Settings,
): (() => void) | undefined {
  if (settings.database !== undefined || !readSelectedDatabase) return undefined
  const report = (selected: number): void => {
    if (selected === database) return
    settings.warnings.warn(
      'HOLDFAST_REDIS_DATABASE_MISMATCH',
      `${place}: the client has selected database ${selected}, but leases are stored in database ${database}, ` +
        'which the client was created with. Leases in different databases do not exclude each other. ' +
        `Set the "database" option of redisStore to the same value in every process: ${database} keeps the ` +
        `current location; before changing to ${selected}, stop all processes that use these leases.`,
    )
  }
  return () => readSelectedDatabase(report, settings.environment.clock.now())
}
