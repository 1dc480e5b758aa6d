/** A pool lends a new connection without waiting for the queries that its `connect` listeners have begun. */

import type { Clock } from '../../../runtime/environment.js'
import type { PooledConnection } from '../client.js'

/** How long the store waits for the application's hooks and listeners to finish with a new connection. */
export const HOOKS_MS = 5_000
const CHECK_MS = 5

/**
 * Calls `act` once the connection has no query or the time is up, which is usually at once. Closing the connection
 * earlier would fail a listener's query, and that unhandled rejection would end the process.
 */
export function afterHooks(
  clock: Clock,
  connection: PooledConnection<unknown>,
  act: () => void,
  { keepAlive = false } = {},
): void {
  const until = clock.now() + HOOKS_MS
  const check = () => {
    if (connection.isBusy?.() && clock.now() < until) clock.timer(CHECK_MS, check, { afterIo: true, keepAlive })
    else act()
  }
  check()
}
