/** The client side of the wait queue. The server side is in `lua/wait-queue.ts`. */
import type { Clock, Environment, Timer } from '../../runtime/environment.js'
import type { ClaimRef } from '../../store.js'
import { encodeOwner, type KeySpace } from './keys.js'
import { RESERVATION_MS } from './lua/wait-queue.js'
import { NO_CHANNEL, type Reply } from './protocol.js'
import type { Notifications, Subscription } from './subscriber.js'

/** Makes the server skip a queue entry if its waiter has not acquired the key, and notify the next waiter. */
type SkipEntry = (path: string, owner: string) => Promise<Reply<'overdue'>>

/** Tracks which of this store's callers are queued and how each is notified. */
export class Waiters {
  /** The channel on which all queued waiters of this store are notified. */
  readonly channel: string
  readonly #subscriber: Notifications
  readonly #keys: KeySpace
  /** For each queued owner token, whether the channel was subscribed when its last request was sent. */
  readonly #queued = new Map<string, boolean>()
  readonly #handovers: HandoverMonitor

  constructor(subscriber: Notifications, keys: KeySpace, { clock, random }: Environment, skipEntry: SkipEntry) {
    this.#subscriber = subscriber
    this.#keys = keys
    this.channel = keys.handoverChannel(random.id())
    this.#handovers = new HandoverMonitor(clock, skipEntry)
  }

  /** The channel to put into queue entries. Until it is subscribed, waiters poll. */
  get subscribedChannel(): string {
    return this.#subscriber.isSubscribed(this.channel) ? this.channel : NO_CHANNEL
  }

  onAcquireReply(owner: string, channel: string, reply: Reply<'acquire'>): void {
    if (reply.kind !== 'held' || !reply.outcome.queued) return this.leave(owner)
    this.#queued.set(owner, channel !== NO_CHANNEL && !reply.missedNotification)
    if (reply.missedNotification) this.#subscriber.resubscribe(channel)
  }

  leave(owner: string): void {
    // Hashing the token would be a measurable part of an uncontended call.
    if (this.#queued.size > 0) this.#queued.delete(owner)
  }

  onReleaseReply(path: string, reply: Reply<'release'>): void {
    if (reply.kind === 'local-handover') this.#subscriber.dispatch(this.channel, reply.owner)
    if (reply.kind === 'remote-handover') this.#handovers.track(path, reply.owner)
  }

  close(): void {
    this.#handovers.close()
  }

  /** A queued waiter subscribes to its handover, and any other waiter to releases. */
  subscriptionFor(ref: ClaimRef): Subscription {
    const sinceAsked = this.#queued.get(ref.owner)
    if (sinceAsked === undefined) return { channel: this.#keys.lease(ref.key), message: '' }
    return { channel: this.channel, message: encodeOwner(ref.owner), sinceAsked }
  }
}

interface Handover {
  owner: string
  notifiedAt: number
  timer: Timer
}

/**
 * Checks after a release that the notified waiter acquired the key. A paused process stays subscribed but does not act,
 * and other waiters would notice only at their next poll. Only the latest handover of each key is checked.
 */
class HandoverMonitor {
  readonly #clock: Clock
  readonly #skipEntry: SkipEntry
  readonly #pending = new Map<string, Handover>()

  constructor(clock: Clock, skipEntry: SkipEntry) {
    this.#clock = clock
    this.#skipEntry = skipEntry
  }

  track(path: string, owner: string): void {
    const notifiedAt = this.#clock.now()
    const handover = this.#pending.get(path)
    if (handover) Object.assign(handover, { owner, notifiedAt })
    else this.#pending.set(path, { owner, notifiedAt, timer: this.#scheduleCheck(path, RESERVATION_MS) })
  }

  close(): void {
    for (const { timer } of this.#pending.values()) timer.cancel()
    this.#pending.clear()
  }

  #scheduleCheck(path: string, ms: number): Timer {
    return this.#clock.timer(ms, () => this.#check(path))
  }

  #check(path: string): void {
    const handover = this.#pending.get(path)
    if (!handover) return
    const remainingMs = handover.notifiedAt + RESERVATION_MS - this.#clock.now()
    if (remainingMs > 0) {
      handover.timer = this.#scheduleCheck(path, remainingMs)
      return
    }
    this.#pending.delete(path)
    this.#skipEntry(path, handover.owner).then(
      (reply) => reply.kind === 'remote-handover' && this.track(path, reply.owner),
      () => {},
    )
  }
}
