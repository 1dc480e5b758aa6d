/** The faults between a SQL primary and its standby. Each cycle gets a new standby, so other faults never meet one. */
import type { Peer } from '../servers/network.js'
import { delay } from '../time.js'
import type { Relayed, Replication } from './replication.js'

/** How long a failover manager takes to notice that the primary is gone. */
const DETECTION_MS = 1_000

export type Promises = Pick<Replication, 'waives' | 'overlapMs' | 'hasHigherTokens'>

export interface SqlPair<Server> {
  readonly graceMs: number
  primary(): Server
  /** Starts a standby that reaches the primary through the port that `relay` returns. */
  startStandby(relay: (standby: Server) => Promise<number>): Promise<Server>
  /** Makes the commits of a primary wait for a standby, or no longer. */
  setSynchronous(primary: Server, isOn: boolean, standby: Server): Promise<unknown>
  /** Makes the standby the primary, for every client that connects from now on. */
  promote(): Promise<unknown>
}

export function sqlReplication<Server extends Peer & { end(): Promise<void> }>(
  { network, isSynchronous }: Relayed,
  pair: SqlPair<Server>,
  promises: Promises,
): Replication & { serverFor(worker: number): Server; end(): Promise<unknown> } {
  let group: { readonly primary: Server; readonly standby: Server } | undefined
  let isolated: number | undefined
  const current = () => {
    if (!group) throw new Error('no standby has been started')
    return group
  }
  return {
    ...promises,
    network,
    acknowledgements: isSynchronous ? 1 : 0,
    graceMs: pair.graceMs,
    async prepare() {
      const primary = pair.primary()
      group = { primary, standby: await pair.startStandby((from) => network.relay(primary, { from })) }
      if (isSynchronous) await pair.setSynchronous(primary, true, group.standby)
    },
    groups: async () => [{ primary: current().primary, replicas: [current().standby] }],
    async isolate(_key, worker) {
      isolated = worker
      return { minority: [current().primary], replace: () => delay(DETECTION_MS).then(pair.promote) }
    },
    async restore() {
      const { primary, standby } = current()
      const isReplaced = pair.primary() !== primary
      if (isSynchronous && !isReplaced) await pair.setSynchronous(primary, false, standby)
      await (isReplaced ? primary : standby).end()
      group = isolated = undefined
    },
    // The isolated worker does not see the address move.
    serverFor: (worker) => (worker === isolated ? current().primary : pair.primary()),
    end: async () => group?.primary.end(),
  }
}
