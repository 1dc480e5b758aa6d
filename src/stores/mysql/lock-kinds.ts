/** The SQL that shows which kind of locks a database is used with. */

import { DATABASE_LOCK, sessionLockOf } from './keys.js'

/** An SQL condition. The server hides the tables on which the account has no privilege. */
export const seesTable = (...names: string[]): string =>
  'EXISTS (SELECT 1 FROM information_schema.tables WHERE table_schema = DATABASE() ' +
  `AND table_name IN (${names.map((name) => `'${name}'`).join(', ')}))`

/**
 * An SQL condition: whether a session client is connected to the database. Without the `PROCESS` privilege, the list
 * has only the connections of the same user.
 */
export const HAS_SESSION_CLIENTS =
  `(IS_USED_LOCK(${DATABASE_LOCK}) IS NOT NULL OR EXISTS (SELECT 1 FROM information_schema.processlist ` +
  `WHERE db = DATABASE() AND IS_USED_LOCK(${sessionLockOf('id')}) IS NOT NULL))`
