/** The standby thread's own connection to a store, on which the ordinary `LeaseRenewer` runs. */
import { deadlineOf } from '../../../core/deadline.js'
import { Registry } from '../../../core/registry.js'
import { LeaseRenewer } from '../../../core/renewer.js'
import { type Clock, systemEnvironment } from '../../../runtime/environment.js'
import type { LossReason } from '../../../store.js'
import { errorMessage } from '../../../util/error-message.js'
import { sharedCounters } from '../../../util/shared-counters.js'
import { openMembers } from '../../open.js'
import type { ThreadConfig } from '../../thread-common/config.js'
import { adoptSettings, type Inherited } from '../../thread-common/inherited.js'
import type { PublishedLease } from '../lease-slots.js'

export interface RenewalListener {
  /** Asked before each request. */
  isWanted(): boolean
  onRenewed(deadline: number): void
  onLost(reason: LossReason): void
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

/** `now` is the application's clock, or behind it. `inherited` changes whenever the application's settings do. */
export async function openConnection(
  { members, quorum }: ThreadConfig,
  inherited: Inherited,
  now: () => number,
  counters: Int32Array,
): Promise<Connection> {
  sharedCounters(counters)
  const adopt = () => adoptSettings(members, inherited)
  adopt()
  const store = await openMembers(members, { trustRestart: false, onlyRenews: true }, quorum)
  const system = systemEnvironment().clock
  const clock: Clock = { now, wall: () => system.wall(), timer: (...args) => system.timer(...args) }
  const registry = new Registry(store, clock)
  return {
    renew({ held, policy }, deadline, listener) {
      const { ttlMs } = held
      const grant = { sentAt: deadline - deadlineOf(0, ttlMs, policy), receivedAt: clock.now(), ttlMs }
      const events = {
        onRenewed: () => listener.onRenewed(renewer.deadline),
        onAtRisk: (error: unknown) => listener.onError(errorMessage(error)),
        onLost(reason: LossReason) {
          // The application has its own deadline. In a quorum, only it knows the votes that it has repaired.
          if (now() < renewer.deadline && members.length === 1) listener.onLost(reason)
        },
      }
      const mayRenew = () => {
        adopt()
        return listener.isWanted()
      }
      const renewer: LeaseRenewer = new AskingRenewer(mayRenew, registry, held, policy, grant, events, false)
      return renewer
    },
    close: () => store.close(),
  }
}

/** The watcher sees a release only at its next tick. */
class AskingRenewer extends LeaseRenewer {
  readonly #mayRenew: () => boolean

  constructor(mayRenew: () => boolean, ...args: ConstructorParameters<typeof LeaseRenewer>) {
    super(...args)
    this.#mayRenew = mayRenew
  }

  override onTimer(): void {
    if (this.#mayRenew()) super.onTimer()
  }
}
