import type { Destination } from '../../../faults/tcp-link.js'
import type { SeededRandom } from '../../../simulation/random.js'
import type { Key } from '../../../store.js'
import type { CheckName } from '../history.js'
import { delay } from '../time.js'

export type ServerFaultName = 'restart' | 'restart-empty' | 'failover' | 'clock-step'

export interface ServerFault {
  /** The checks that the store's documentation does not promise under this fault. */
  readonly waives?: readonly CheckName[]
  /** Does slow work before a holder is chosen. */
  readonly prepare?: () => Promise<void>
  /**
   * Resolves when the servers can serve `key` again. May return a function that restores the rest. The `restart` fault
   * leaves the servers down for `downMs`.
   */
  inject(key: Key, random: SeededRandom, downMs?: number): Promise<undefined | (() => Promise<unknown>)>
}

/** The servers under test. */
export interface Deployment {
  /** One store URL, or those of a quorum. They may contain passwords. */
  readonly urls: readonly string[]
  readonly ttlMs: number
  /** How long a dead client's session lasts, if that does not depend on the TTL. */
  readonly sessionMs?: number
  readonly isFile?: boolean
  /** A string explains why the fault is unavailable. */
  readonly faults: Partial<Record<ServerFaultName, ServerFault | string>>
  /** Redirects new connections, like a virtual IP address after a failover. */
  route?(destination: Destination): Destination
  /** For servers that can fail over by themselves: returns a value that changes when they do. */
  epoch?(): Promise<string>
  end(): Promise<unknown>
}

/** Returns the URL parameter for the shortest restart grace period that is safe. */
export const maxTtl = (ttlMs: number): string => `max-ttl=${Math.max(ttlMs, 1_000)}ms`

export const hostList = (servers: readonly { port: number }[]): string =>
  servers.map(({ port }) => `127.0.0.1:${port}`).join(',')

export const NO_FAKETIME = 'needs libfaketime'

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
