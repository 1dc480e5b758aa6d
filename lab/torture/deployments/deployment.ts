import type { Key } from '../../../src/store.js'
import { promotionWaitMs } from '../../../src/stores/shared/promotion-wait.js'
import type { Destination } from '../../../src/verification/faults/tcp-link.js'
import type { SeededRandom } from '../../../src/verification/simulation/random.js'
import type { CheckName } from '../history.js'
import type { FaultName } from '../names.js'
import { delay } from '../time.js'
import type { Replication } from './replication.js'

export type ServerFaultName = Extract<
  FaultName,
  | 'restart'
  | 'restart-empty'
  | 'failover'
  | 'clock-step'
  | 'minority-down'
  | 'open-transaction'
  | 'read-only'
  | 'reshard'
>

/** Restores what a fault has left broken. */
export type Restore = () => Promise<unknown>

export interface ServerFault {
  /** The checks that the store's documentation does not promise under this fault. */
  readonly waives?: readonly CheckName[]
  /** How long the store may withhold keys after this fault, to protect earlier holders. */
  readonly graceMs?: number
  /** Does slow work before a holder is chosen. */
  readonly prepare?: () => Promise<unknown>
  /**
   * Resolves when the servers can serve `key` again. May return a function that restores the rest. The `restart` fault
   * leaves the servers down for `downMs`, and `read-only` redirects new connections at once and for that long.
   */
  inject(key: Key, random: SeededRandom, downMs?: number): Promise<Restore | undefined>
}

/** The servers under test. */
export interface Deployment {
  /** One store URL, or those of a quorum. They may contain passwords. */
  readonly urls: readonly string[]
  /** Gives a worker other URLs for the same store. */
  urlsOf?(worker: number): readonly string[]
  readonly ttlMs: number
  /** How long a dead client's session lasts, if that does not depend on the TTL. */
  readonly sessionMs?: number
  readonly isFile?: boolean
  /** A string explains why the fault is unavailable. */
  readonly faults: Partial<Record<ServerFaultName, ServerFault | string>>
  /** Redirects new connections, like a virtual IP address after a failover. */
  route?(destination: Destination, worker: number): Destination
  /** Set if the servers were launched for faults between them. */
  readonly replication?: Replication | undefined
  /** For servers that can fail over by themselves: returns a value that changes when they do. */
  epoch?(): Promise<string>
  end(): Promise<unknown>
}

/** Returns the URL parameter for the shortest restart grace period that is safe. */
export const maxTtl = (ttlMs: number): string => `max-ttl=${Math.max(ttlMs, 1_000)}ms`

/** The longest restart grace period that a store with `maxTtl(ttlMs)` observes. */
export const gracePeriodMs = (ttlMs: number): number => Math.max(ttlMs, 1_000) + 2_000

/** The wait after a promotion, and the time that a client needs to notice one. */
export const promotionGraceMs = (ttlMs: number): number => promotionWaitMs({ ttlMs, lockDelayMs: 0 }) + 1_000

export const hostList = (servers: readonly { port: number }[]): string =>
  servers.map(({ port }) => `127.0.0.1:${port}`).join(',')

export const NO_FAKETIME = 'needs libfaketime'
export const ONE_SERVER = 'there is only one server'
export const NO_TABLE = 'the leases are not in a table'
export const NO_ADDRESS = 'the clients do not depend on one address'

/** Sends new connections to a read-only replica for a while. It keeps running, so those connections stay open. */
export function readOnlyPeriod(start: () => Promise<{ readonly port: number; end(): Promise<void> }>) {
  let replica: Awaited<ReturnType<typeof start>> | undefined
  let isActive = false
  const end = async () => replica?.end()
  const fault: ServerFault = {
    async prepare() {
      replica = await start()
    },
    async inject(_key, _random, downMs = 0) {
      isActive = true
      await delay(downMs)
      isActive = false
      return end
    },
  }
  const destination = (): Destination | undefined =>
    isActive && replica ? { host: '127.0.0.1', port: replica.port } : undefined
  return { fault, destination, end }
}

/** Steps clocks forward past the TTL, and later back. `choose` returns the function that moves them. */
export function clockStep(
  ttlMs: number,
  choose: (key: Key, random: SeededRandom) => Promise<(ms: number) => void>,
): ServerFault {
  const stepMs = 1.5 * ttlMs
  return {
    waives: ['exclusion'],
    async inject(key, random) {
      const step = await choose(key, random)
      step(stepMs)
      return () => {
        step(-stepMs)
        // Losing data before the clock has caught up would be a double fault, which can repeat fencing tokens.
        return delay(stepMs)
      }
    },
  }
}
