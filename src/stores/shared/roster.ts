/**
 * Lets a quorum leave its list of members on them, and read the lists of other clients. This is not part of `Store`:
 * only Redis members take part.
 */
import type { Probe } from '../../store.js'
import type { LayoutConflict } from './layout-gate.js'

/** A server process that was running from `startedAt` until `seenAt`, in ms on its own clock. */
export interface SeenServer {
  readonly id: string
  readonly location: string
  readonly startedAt: number
  readonly seenAt: number
}

/** The members of a quorum. `servers` omits those that the client has not reached or cannot identify. */
export interface Roster {
  readonly size: number
  readonly servers: readonly SeenServer[]
}

export interface RosterKeeper {
  /** The member's own server, as last seen. */
  readonly ownServer: SeenServer | null
  /** The rosters that were on the server at the latest probe. */
  readonly rosters: readonly Roster[]
  /** Returns the roster to store. Assigned by the quorum. */
  ownRoster: (() => Roster) | undefined
  /** Whether `conflicts()` has any, and the server should be asked again before they count. */
  readonly hasOutdatedConflict: boolean
  /** Returns the clients with another layout that were active at the latest probe. */
  conflicts(): readonly LayoutConflict[]
}

/** Registered, so that the ES module and CommonJS builds agree on it. */
const KEEPER = Symbol.for('holdfast.rosterKeeper')

/** Adds the keeper to a probe's result, which passes through any wrapper of the store, even as a copy. */
export const withRosterKeeper = (probe: Probe, keeper: RosterKeeper): Probe =>
  Object.assign(probe, { [KEEPER]: () => keeper })

export const rosterKeeperOf = (probe: Probe & { [KEEPER]?: () => RosterKeeper }): RosterKeeper | undefined =>
  probe[KEEPER]?.()
