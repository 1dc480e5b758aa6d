import { StoreError } from '../../errors.js'
import type { Clock } from '../../runtime/environment.js'
import type { CallOptions, Probe } from '../../store.js'
import { CallContext } from '../../util/cancellation.js'
import { markSilence } from '../../util/timeout-error.js'

/** The result of the latest probe of a member's server. */
export interface ServerInfo extends Probe {
  /** The server's wall clock minus the local monotonic clock, in ms, or `null` if the server reports no time. */
  readonly aheadMs: number | null
  /** Half of the probe's duration. The server read its clock at some point in it, so `aheadMs` can be this far off. */
  readonly errorMs: number
  /** The local wall clock minus the local monotonic clock. It changes if this host is suspended. */
  readonly localAheadMs: number
}

/** An unanswered probe is sent again after `resend` ms, and abandoned after `limit` ms. */
const PATIENCE_MS = { resend: 1_000, limit: 10_000 }

interface PendingProbe {
  readonly call: CallContext
  readonly startedAt: number
  readonly result: Promise<ServerInfo>
  readonly resolve: (server: ServerInfo) => void
  readonly reject: (error: unknown) => void
  resendAt: number
}

/** Probes one server. Concurrent callers share a request, but a lost request does not block later ones. */
export class Prober {
  readonly #clock: Clock
  readonly #send: (call: CallOptions) => Promise<Probe>
  readonly #onResult: (server: ServerInfo) => void
  #pending: PendingProbe | undefined

  constructor(clock: Clock, send: (call: CallOptions) => Promise<Probe>, onResult: (server: ServerInfo) => void) {
    this.#clock = clock
    this.#send = send
    this.#onResult = onResult
  }

  probe(): Promise<ServerInfo> {
    const now = this.#clock.now()
    if (this.#pending && now - this.#pending.startedAt >= PATIENCE_MS.limit) {
      this.#pending.reject(markSilence(new StoreError('no response', 'none')))
      this.#pending.call.abort()
      this.#pending = undefined
    }
    this.#pending ??= createPending(now)
    const pending = this.#pending
    if (now >= pending.resendAt) {
      pending.resendAt = now + PATIENCE_MS.resend
      void this.#request(pending, now)
    }
    return pending.result
  }

  async #request(pending: PendingProbe, sentAt: number): Promise<void> {
    try {
      const probe = await this.#send(pending.call)
      if (this.#pending !== pending) return
      this.#pending = undefined
      const now = this.#clock.now()
      const errorMs = (now - sentAt) / 2
      const aheadMs = probe.serverTimeMs === undefined ? null : probe.serverTimeMs - (sentAt + errorMs)
      const server = { ...probe, aheadMs, errorMs, localAheadMs: this.#clock.wall() - now }
      this.#onResult(server)
      pending.resolve(server)
    } catch (error) {
      if (this.#pending === pending) this.#pending = undefined
      pending.reject(error)
    }
  }
}

function createPending(now: number): PendingProbe {
  const { promise: result, ...settle } = Promise.withResolvers<ServerInfo>()
  // Background probes have no caller.
  result.catch(() => {})
  return { call: new CallContext(), startedAt: now, resendAt: now, result, ...settle }
}
