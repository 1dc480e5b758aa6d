/** The standby thread's own connection to a store, on which the ordinary `LeaseRenewer` runs. */
import { deadlineOf } from '../../../core/deadline.js'
import { Registry } from '../../../core/registry.js'
import { LeaseRenewer } from '../../../core/renewer.js'
import { type Clock, systemEnvironment } from '../../../runtime/environment.js'
import type { Store } from '../../../store.js'
import { errorMessage } from '../../../util/error-message.js'
import { sharedCounters } from '../../../util/shared-counters.js'
import { openMembers } from '../../open.js'
import type { ThreadConfig } from '../../thread-common/config.js'
import type { PublishedLease } from '../slots.js'

export interface RenewalListener {
  /** Asked before each request. */
  isWanted(): boolean
  onRenewed(deadline: number): void
  onError(message: string): void
}

export interface Renewal {
  dispose(): void
}

export interface Connection {
  /** Renews at once, and then at the lease's usual interval. */
  renew(lease: PublishedLease, deadline: number, listener: RenewalListener): Renewal
  close(): Promise<void>
}

/** `now` is the application's clock, or behind it. */
export async function openConnection(
  { members, quorum }: ThreadConfig,
  now: () => number,
  counters: Int32Array,
): Promise<Connection> {
  sharedCounters(counters)
  const store = await openMembers(members, { trustRestart: false, onlyRenews: true }, quorum)
  const { clock } = systemEnvironment()
  return connectionTo(store, { now, wall: () => clock.wall(), timer: (...args) => clock.timer(...args) })
}

function connectionTo(store: Store, clock: Clock): Connection {
  const registry = new Registry(store, clock)
  return {
    renew({ held, policy }, deadline, listener) {
      const { ttlMs } = held
      const grant = { sentAt: deadline - deadlineOf(0, ttlMs, policy), receivedAt: clock.now(), ttlMs }
      const events = {
        onRenewed: () => listener.onRenewed(renewer.deadline),
        onAtRisk: (error: unknown) => listener.onError(errorMessage(error)),
        // The application learns of a loss from its own renewal, or at its deadline.
        onLost() {},
      }
      const renewer: LeaseRenewer = new AskingRenewer(listener, registry, held, policy, grant, events, false)
      return renewer
    },
    close: () => store.close(),
  }
}

/** The watcher sees a release only at its next tick. */
class AskingRenewer extends LeaseRenewer {
  readonly #listener: RenewalListener

  constructor(listener: RenewalListener, ...args: ConstructorParameters<typeof LeaseRenewer>) {
    super(...args)
    this.#listener = listener
  }

  override onTimer(): void {
    if (this.#listener.isWanted()) super.onTimer()
  }
}
