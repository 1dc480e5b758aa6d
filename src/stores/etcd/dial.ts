import { StoreError, StoreUnsafeError } from '../../errors.js'
import type { Clock, Timer } from '../../runtime/environment.js'
import type { Address } from '../../util/address.js'
import { backoff } from '../../util/backoff.js'
import { markPermanent } from '../../util/permanent-error.js'
import type { Connection } from './connection.js'
import { refusal } from './errors.js'

/** The next member is tried beside one that has not answered for so long. */
const STAGGER_MS = 150
/** One that did not answer at all may answer a new connection. */
const REDIAL = { baseMs: 500, capMs: 1_000 }

export interface Dialing {
  /** In the order in which they are tried. */
  readonly addresses: readonly Address[]
  readonly clock: Clock
  connect(address: Address): Connection
  /** Nobody wants it any more. */
  isOver(): boolean
}

/** The first member that answers; the others are let go. @throws StoreError with the reason of each, when none does. */
export function dial({ addresses, clock, connect, isOver }: Dialing): Promise<Connection> {
  return new Promise((resolve, reject) => {
    /** By the number of the address. */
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
    const begin = (turn: number) => {
      timer?.cancel()
      const at = turn % addresses.length
      const waitMs = turn + 1 < addresses.length ? STAGGER_MS : backoff(turn + 1 - addresses.length, 1, REDIAL)
      timer = clock.timer(waitMs, () => begin(turn + 1))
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
          if (failures.size < addresses.length && !isOver()) return begin(turn + 1)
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
  const told = failures.map(({ message }) => message)
  return new StoreError(`no member can be used: ${told.join('; ')}`, 'none', { errors: failures })
}

/**
 * Members of different clusters would each grant, so all are asked once which one they belong to. Resolves when they have answered, or soon: `refuse` may
 * be called later.
 */
export function meet({ addresses, clock, connect }: Dialing, refuse: (error: StoreUnsafeError) => void): Promise<void> {
  let first: Connection | undefined
  const asked = addresses.map(async (address) => {
    const connection = connect(address)
    try {
      await connection.ready()
      first ??= connection
      if (connection.cluster === first.cluster) return
      const both = `${first.place} and ${connection.place}`
      refuse(
        markPermanent(
          new StoreUnsafeError(`${both} are of different clusters, and each would grant: name members of one`),
        ),
      )
    } catch {
      // Who cannot be asked grants nothing now.
    } finally {
      connection.end()
    }
  })
  return new Promise((resolve) => {
    const timer = clock.timer(STAGGER_MS, resolve)
    void Promise.all(asked).then(() => {
      timer.cancel()
      resolve()
    })
  })
}
