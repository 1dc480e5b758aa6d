import { StoreError, StoreUnsafeError } from '../../errors.js'
import type { Clock, Timer } from '../../runtime/environment.js'
import type { Address } from '../../util/address.js'
import { backoff } from '../../util/backoff.js'
import { markPermanent } from '../../util/permanent-error.js'
import type { Connection } from './connection.js'
import { refusal } from './errors.js'

/** If a member has not responded after this long, the next one is tried in parallel. */
const STAGGER_MS = 150
/** Backoff between further connection attempts. An unresponsive member may still accept a new connection. */
const REDIAL = { baseMs: 500, capMs: 1_000 }

export interface Dialing {
  /** The members, in the order in which to try them. */
  readonly addresses: readonly Address[]
  readonly clock: Clock
  connect(address: Address): Connection
  /** Whether the client has been closed. */
  isOver(): boolean
}

/**
 * Returns the first connection that becomes ready, and closes the others.
 * @throws StoreError with each member's failure if none can be reached.
 */
export function dial({ addresses, clock, connect, isOver }: Dialing): Promise<Connection> {
  return new Promise((resolve, reject) => {
    /** Keyed by address index. */
    const failures = new Map<number, StoreError>()
    const trying = new Set<Connection>()
    /** By address index. A second login would only slow down a member that is still busy with the first. */
    const loggingIn = new Map<number, Connection>()
    const prepare = async (connection: Connection, at: number): Promise<void> => {
      await connection.handshake()
      if (loggingIn.get(at)?.isUsable) return void trying.delete(connection)
      loggingIn.set(at, connection)
      await connection.ready()
    }
    let timer: Timer | undefined
    const settle = () => {
      timer?.cancel()
      for (const other of trying) other.end()
      trying.clear()
    }
    const begin = (attempt: number) => {
      timer?.cancel()
      const at = attempt % addresses.length
      const waitMs = attempt + 1 < addresses.length ? STAGGER_MS : backoff(attempt + 1 - addresses.length, 1, REDIAL)
      timer = clock.timer(waitMs, () => begin(attempt + 1))
      if (failures.has(at) || loggingIn.get(at)?.isUsable) return
      const connection = connect(addresses[at] as Address)
      trying.add(connection)
      prepare(connection, at).then(
        () => {
          if (!trying.delete(connection)) return connection.end()
          settle()
          resolve(connection)
        },
        (error) => {
          if (!trying.delete(connection)) return
          connection.end()
          failures.set(at, refusal(connection.place, error))
          if (failures.size < addresses.length && !isOver()) return begin(attempt + 1)
          settle()
          reject(unreachable([...failures.values()]))
        },
      )
    }
    begin(0)
  })
}

function unreachable(failures: readonly StoreError[]): StoreError {
  const [only] = failures
  if (only && failures.length === 1) return new StoreError(only.message, 'none', { cause: only.cause })
  const reasons = failures.map(({ message }) => message)
  return new StoreError(`could not connect to any etcd member: ${reasons.join('; ')}`, 'none', { errors: failures })
}

/**
 * Checks that all endpoints belong to one cluster, since two clusters could both grant a key. Waits at most
 * `STAGGER_MS` for the responses, so `onMismatch` may be called after the promise has resolved.
 */
export function meet({ addresses, clock, connect }: Dialing, onMismatch: (error: StoreUnsafeError) => void): Promise<void> {
  let first: Connection | undefined
  const checks = addresses.map(async (address) => {
    const connection = connect(address)
    try {
      await connection.ready()
      first ??= connection
      if (connection.cluster === first.cluster) return
      const both = `${first.place} and ${connection.place}`
      onMismatch(
        markPermanent(
new StoreUnsafeError(`${both} belong to different clusters, which could both grant the same key; ` + 'list only endpoints of one cluster'),
        ),
      )
    } catch {
      // Skip an unreachable member: it cannot grant a lease at present.
    } finally {
      connection.end()
    }
  })
  return new Promise((resolve) => {
    const timer = clock.timer(STAGGER_MS, resolve)
    void Promise.all(checks).then(() => {
      timer.cancel()
      resolve()
    })
  })
}
