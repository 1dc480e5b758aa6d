/** The worse outcomes that have been accepted. Each names its releases, so that it cannot excuse a later regression. */
import { type Cell, hasLookupFault, outageMs, sharesPool } from './cells.js'
import type { Figure } from './outcome.js'

interface TradeOff {
  /** The releases that did better. */
  readonly against: readonly string[]
  readonly figure: Figure
  readonly reason: string
  covers(cell: Cell): boolean
}

const V0_9_0 = 'a151380'
const V0_9_1 = '21b6702'

const TRADE_OFFS: readonly TradeOff[] = [
  {
    against: [V0_9_0],
    figure: 'peak',
    covers: ({ fault }) => fault === 'frozen',
    reason: 'A freeze looks like a failover, so the store begins further logins, which all reach the server.',
  },
  {
    against: [V0_9_0],
    figure: 'exitMs',
    covers: ({ fault }) => ['slow-logins', 'lost-logins', 'lost-lookup'].includes(fault),
    reason:
      'Work takes the first connection that is ready, so a slow or lost login can still be pending at the shutdown.',
  },
  {
    against: [V0_9_0],
    figure: 'endFailed',
    covers: (cell) => cell.store === 'mysql' && sharesPool(cell),
    reason: "mysql2's pool.end() rejects if one of the pool's pending logins fails.",
  },
  {
    against: [V0_9_1],
    figure: 'endFailed',
    covers: (cell) => cell.store === 'mysql' && sharesPool(cell) && cell.fault === 'slow-lookups',
    reason: "A renewal repeats a slow lookup, and mysql2's pool.end() rejects if the login that is left pending fails.",
  },
  {
    against: [V0_9_0],
    figure: 'lost',
    covers: ({ ttl, rtt }) => ttl < 10_000 && rtt >= 60,
    reason:
      'To spare a busy server, a second login waits two call timeouts, which is too long for a short TTL at 60 ms.',
  },
  {
    against: [V0_9_0],
    figure: 'failed',
    covers: ({ fault }) => fault === 'slow-lookups',
    reason: "Only a renewal repeats a slow lookup, because further lookups would delay the application's own.",
  },
  {
    against: [V0_9_0],
    figure: 'lost',
    covers: ({ fault, ttl }) => fault === 'slow-lookups' && ttl < 10_000,
    reason: 'A renewal gets a second lookup but no third, and a short TTL cannot outlast two slow ones.',
  },
  {
    against: [V0_9_0],
    figure: 'exitMs',
    covers: ({ fault }) => fault === 'lost-then-refused',
    reason: 'A refusal delays the next login, so a shutdown during the outage waits longer for its last requests.',
  },
  {
    against: [V0_9_0],
    figure: 'crashed',
    covers: ({ store, pool, listener, timeout, app, fault }) =>
      store === 'pg' && pool === 2 && app === 'busy' && fault === 'lost-logins' && Boolean(listener && timeout),
    reason:
      'If a queued request times out during its login, pg keeps the connection without lending it, so the store ' +
      "cannot wait for the listener. Whether pool.end() then meets the listener's query depends on timing.",
  },
]

/** Whether the manual promises that the cell's lease survives. */
export function isPromised(cell: Cell): boolean {
  const { ttl, rtt, store, pool } = cell
  const followsAdvice = !(Number(pool) < 5) && ttl / 6 >= rtt * (store === 'mysql' ? 20 : 12)
  if (hasLookupFault(cell)) return followsAdvice && ttl >= 10_000
  return followsAdvice && outageMs(cell) <= (ttl < 10_000 ? (ttl * 2) / 3 - 2_000 : ttl / 2)
}

/** Returns why a worse figure is accepted, if it is. Nothing excuses it on a healthy server, or against a promise. */
export function findExcuse(cell: Cell, figure: Figure, release: string): string | undefined {
  if (cell.fault === 'none' || (figure === 'lost' && isPromised(cell))) return undefined
  // All the present entries concern the logins of the table stores.
  if (cell.store === 'redis') return undefined
  return TRADE_OFFS.find((each) => each.figure === figure && each.against.includes(release) && each.covers(cell))
    ?.reason
}
