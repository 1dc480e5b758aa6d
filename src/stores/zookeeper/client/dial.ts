/** Finds a responsive server, without waiting out the handshake timeout of each silent one. */

import { type Clock, sleep, type Timer } from '../../../runtime/environment.js'
import { type Address, formatAddress } from '../../../util/address.js'
import { silenceOf } from '../../../util/timeout-error.js'
import type { Connection } from './connection.js'
import { DisconnectedError } from './errors.js'
import type { ConnectResponse } from './messages.js'

/** While a server is silent, another one is tried in parallel after this long, and one that refused is asked again. */
const STAGGER_MS = 250
const PROBE_EVERY_MS = 750

export interface DialOptions {
  /** In the order in which to try them. */
  readonly servers: readonly Address[]
  readonly clock: Clock
  readonly timeoutMs: number
  /** Throws if the client is closed. */
  open(server: Address): Connection
  handshake(connection: Connection, withinMs: number): Promise<ConnectResponse>
  /** A handshake that starts an empty session, and so leaves the current one where it is. */
  readonly probe?: DialOptions['handshake'] | undefined
}

export interface Dialled {
  readonly server: Address
  readonly connection: Connection
  readonly response: ConnectResponse
  /** A clock reading from before the handshake was sent. */
  readonly sentAt: number
}

interface DialAttempt {
  readonly server: Address
  readonly withinMs: number
}

/** Starts a session on the first server that responds. Sessions that the others start stay empty and expire. */
export function startSession({ servers, clock, timeoutMs, open, handshake }: DialOptions): Promise<Dialled> {
  return new Promise((resolve, reject) => {
    const failures = new Map<Address, unknown>()
    const trying = new Set<Connection>()
    const retries = new Map<Address, Timer>()
    let next = 0
    let timer: Timer | undefined
    let isSettled = false
    const settle = () => {
      isSettled = true
      for (const each of [timer, ...retries.values()]) each?.cancel()
      for (const other of trying) other.end('another server responded first')
    }
    const tryServer = async (server: Address) => {
      const sentAt = clock.now()
      try {
        const connection = open(server)
        trying.add(connection)
        const response = await handshake(connection, timeoutMs).finally(() => trying.delete(connection))
        if (isSettled) return connection.end('another server responded first')
        settle()
        resolve({ server, connection, response, sentAt })
      } catch (error) {
        if (isSettled) return
        const isFirstFailure = !failures.has(server)
        if (failures.set(server, error).size === servers.length) {
          settle()
          return reject(unreachableError(failures))
        }
        const retry = clock.timer(STAGGER_MS, () => void tryServer(server))
        retries.set(server, retry)
        if (isFirstFailure) tryNext()
      }
    }
    const tryNext = () => {
      timer?.cancel()
      const server = servers[next++]
      if (!server) return
      timer = clock.timer(STAGGER_MS, tryNext)
      void tryServer(server)
    }
    tryNext()
  })
}

/**
 * Resumes a session. Each handshake takes the session away from the previous connection, so servers are tried one at a
 * time. Each first gets `promptMs`, and those that were merely too slow then get the whole timeout. Meanwhile, those
 * that refused are asked again: during an election, the silent server is the old leader and the others will soon serve.
 */
export async function resumeSession(options: DialOptions, promptMs: number): Promise<Dialled> {
  const { servers, clock, timeoutMs, open, handshake } = options
  const failures = new Map<Address, unknown>()
  /** The servers that have refused, with the time that each gets next. The one to ask next comes first. */
  const refusers: DialAttempt[] = []

  function begin({ server, withinMs }: DialAttempt) {
    const sentAt = clock.now()
    const connection = open(server)
    const result = handshake(connection, withinMs).then(
      (response): Dialled => ({ server, connection, response, sentAt }),
      (error) => void failures.set(server, error),
    )
    return { connection, result, elapsedMs: () => clock.now() - sentAt }
  }
  const askAgain = (server: Address, tookMs: number) =>
    refusers.push({ server, withinMs: Math.min(2 * tookMs + promptMs, timeoutMs) })

  async function awaitSlow(slow: ReturnType<typeof begin>): Promise<Dialled | undefined> {
    const settled = new AbortController()
    void slow.result.then(() => settled.abort())
    while (refusers.length > 0) {
      await sleep(clock, STAGGER_MS / refusers.length, { signal: settled.signal })
      if (settled.signal.aborted) break
      const turn = refusers.shift() as DialAttempt
      const attempt = begin(turn)
      const dialled = await attempt.result
      if (dialled) {
        slow.connection.end('another server responded first')
        if (!(await slow.result)) return dialled
        // Both have responded, and either may have the session now.
        dialled.connection.end('two servers responded')
        return begin({ server: turn.server, withinMs: timeoutMs }).result
      }
      askAgain(turn.server, attempt.elapsedMs())
    }
    return slow.result
  }

  const firstMs = servers.length > 1 ? Math.min(promptMs, timeoutMs) : timeoutMs
  const turns = servers.map((server) => ({ server, withinMs: firstMs }))
  // Only one handshake is given up for a probe, because a server may be slower to resume a session than to start one.
  let mayProbe = true
  for (const [index, { server, withinMs }] of turns.entries()) {
    const attempt = begin({ server, withinMs })
    const probe = mayProbe && refusers.length === 0 ? options.probe : undefined
    const probing = probeUntil(attempt.result, { ...options, probe }).then((responder) => {
      if (responder) attempt.connection.end('timed out: a later connection was answered first')
      return responder
    })
    const dialled = await (withinMs < timeoutMs ? attempt.result : awaitSlow(attempt))
    if (dialled) return dialled
    const responder = await probing
    if (responder) {
      mayProbe = false
      turns.splice(index + 1, 0, { server: responder, withinMs: timeoutMs })
    } else if (attempt.elapsedMs() < withinMs) askAgain(server, attempt.elapsedMs())
    else if (withinMs < timeoutMs) turns.push({ server, withinMs: timeoutMs })
  }
  throw unreachableError(failures)
}

/**
 * Resolves with a server that answers a later connection before `pending` settles. A handshake that was sent during
 * a failover may never be answered, and waiting out its timeout could cost the session's leases.
 */
function probeUntil(pending: Promise<unknown>, options: DialOptions): Promise<Address | undefined> {
  const { servers, clock, timeoutMs, open, probe } = options
  const probes: Connection[] = []
  let timer: Timer | undefined
  return new Promise<Address | undefined>((resolve) => {
    const plan = (): void => {
      timer = clock.timer(PROBE_EVERY_MS, () => void probeNext().catch(() => {}), { afterIo: true })
    }
    const probeNext = async (): Promise<void> => {
      const server = servers[probes.length % servers.length]
      if (!server || !probe) return
      const connection = open(server)
      probes.push(connection)
      plan()
      await probe(connection, timeoutMs)
      resolve(server)
    }
    plan()
    void pending.then(() => resolve(undefined))
  }).finally(() => {
    timer?.cancel()
    for (const each of probes) each.end('the probe is over')
  })
}

function unreachableError(failures: ReadonlyMap<Address, unknown>): DisconnectedError {
  const reasons = [...failures].map(([server, error]) => `${formatAddress(server)}: ${(error as Error).message}`)
  const cause = failures.values().find((error) => silenceOf(error))
  return new DisconnectedError(reasons.join('; '), false, { cause })
}
