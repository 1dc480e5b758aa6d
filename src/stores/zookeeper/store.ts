import { StoreError, StoreUnsafeError } from '../../errors.js'
import type { Clock } from '../../runtime/environment.js'
import type {
  AcquireOutcome,
  CallOptions,
  Cancellation,
  Claim,
  ClaimRef,
  HeldRef,
  Holding,
  Key,
  Probe,
  ReleaseOutcome,
  RenewOutcome,
  RevokeOutcome,
  Store,
  StoreTraits,
  Watch,
} from '../../store.js'
import { formatAddress } from '../../util/address.js'
import { awaitResponse, cancellationOf, cancelledError } from '../../util/cancellation.js'
import { formatMs, optionMs, optionName } from '../../util/message-style.js'
import { markPermanent } from '../../util/permanent-error.js'
import { pauseAfterConflict } from '../shared/conflict-retry.js'
import { closedError } from '../shared/outcomes.js'
import { Client, type Session } from './client.js'
import { DisconnectedError, storeError } from './errors.js'
import { readData } from './label.js'
import { Line } from './line.js'
import { getChildren } from './messages.js'
import { Operator } from './operator.js'
import { FOLDER, type Settings, traitsOf } from './options.js'
import type { Place } from './place.js'
import { probe } from './probe.js'
import { Tree } from './tree.js'

/** If less than the TTL and less than this fraction of the session timeout is guaranteed, confirm before granting. */
const WORTH = 1 / 2
/** The client switches servers if a request takes longer than the TTL divided by this number. */
const CALLS = 4
/** How long `close` waits for the server to acknowledge the end of the session. */
const CLOSED_WITHIN_MS = 1_000

/** Queues claims as ephemeral sequential znodes; the first holds the key. All leases share one session. */
export class ZookeeperStore implements Store {
  readonly name = 'zookeeper'
  readonly location: string
  readonly traits: StoreTraits
  readonly #clock: Clock
  readonly #settings: Settings
  readonly #client: Client
  readonly #tree: Tree
  readonly #line: Line
  readonly #operator: Operator
  readonly #watches = new Set<{ isOpen: boolean }>()
  #isClosed = false

  constructor(settings: Settings) {
    const { servers, root, tls, credentials, sessionTimeoutMs, environment } = settings
    this.location = `zookeeper at ${servers.map(formatAddress).join(',')}${root.slice(0, -FOLDER.length)}`
    this.traits = traitsOf(sessionTimeoutMs)
    this.#settings = settings
    this.#clock = environment.clock
    this.#client = new Client({
      ...{ servers, tls, credentials, timeoutMs: sessionTimeoutMs, environment },
      onExpired: (session) => this.#line.expired(session),
      onResumed: () => this.#line.resumed(),
    })
    const acl = credentials === null ? 'anyone' : 'creator'
    this.#tree = new Tree(this.#client, this.#clock, root, acl, () => environment.random.id())
    this.#line = new Line(this.#client, this.#tree, this.#clock)
    this.#operator = new Operator(this.#client, this.#tree, this.#line, this.#clock)
  }

  acquire(claim: Claim, call: CallOptions): Promise<AcquireOutcome> {
    const enteredAt = this.#clock.now()
    return this.#ask(call, (session, signal) => this.#acquire(claim, session, signal, enteredAt))
  }

  renew(held: HeldRef, call: CallOptions): Promise<RenewOutcome> {
    const enteredAt = this.#clock.now()
    return this.#ask(call, async (_session, signal) => {
      const place = this.#line.of(held)
      if (!place?.isHeld || place.isUnwanted) return { kind: 'lost', reason: this.#line.reasonFor(held) }
      if (place.fence !== held.fence) return { kind: 'lost', reason: 'taken' }
      if (this.#clock.now() >= place.until) return { kind: 'lost', reason: 'expired' }
      if (!(await awaitResponse(this.#line.confirm(place), signal)))
        return { kind: 'lost', reason: place.isRevoked ? 'revoked' : this.#line.reasonFor(held) }
      return { kind: 'renewed', fence: place.fence, ttlMs: this.#prolong(place, held.ttlMs, enteredAt) }
    })
  }

  async release(ref: ClaimRef, call: CallOptions): Promise<ReleaseOutcome> {
    this.#checked(call)
    const place = this.#line.of(ref)
    if (!place) return { kind: 'absent' }
    place.isUnwanted = true
    return this.#ask(call, async (_session, signal) => ({
      kind: (await awaitResponse(this.#line.letGo(place), signal)) ? 'released' : 'absent',
    }))
  }

  inspect(key: Key, call: CallOptions): Promise<Holding | null> {
    return this.#ask(call, () => this.#operator.inspect(key))
  }

  async *list(namespace: string, prefix: string, call: CallOptions): AsyncGenerator<Holding> {
    const holdings = await this.#ask(call, async () => this.#operator.list(namespace, prefix))
    try {
      yield* holdings
    } catch (error) {
      throw storeError(error)
    }
  }

  revoke(key: Key, { force }: { readonly force: boolean }, call: CallOptions): Promise<RevokeOutcome> {
    return this.#ask(call, () => this.#operator.revoke(key, force))
  }

  watch(ref: ClaimRef | HeldRef, onHint: () => void, call: CallOptions): Promise<Watch> {
    return this.#ask(call, async () => {
      const place = this.#line.of(ref)
      const watch = { isOpen: true }
      const hint = () => watch.isOpen && onHint()
      this.#watches.add(watch)
      let forget: () => void = () => {}
      const close = () => {
        watch.isOpen = false
        this.#watches.delete(watch)
        forget()
      }
      if ('fence' in ref) {
        // The lease may have been lost before the watch was requested.
        if (!place) hint()
        else forget = await this.#line.guard(place, hint)
        return { close }
      }
      if (!place) {
        await this.#overhear(ref.key, watch, hint)
        return { close }
      }
      forget = this.#line.listen(place, hint)
      return { sinceAsked: true, close }
    })
  }

  /** The watchdog needs no socket: a session outlives its process by the session timeout in any case. */
  carrier(): null {
    return null
  }

  probe(call: CallOptions): Promise<Probe> {
    return this.#ask(call, (session) => probe(session, this.#tree, this.#settings, this.traits))
  }

  async close(): Promise<void> {
    if (this.#isClosed) return
    this.#isClosed = true
    for (const watch of this.#watches) watch.isOpen = false
    this.#line.close()
    await this.#client.close(CLOSED_WITHIN_MS)
  }

  async #acquire(claim: Claim, session: Session, signal: Cancellation, enteredAt: number): Promise<AcquireOutcome> {
    refuseTooLong(claim.ttlMs, session, this.#settings)
    this.#client.hurry(claim.ttlMs / CALLS)
    if (!this.#line.of(claim) && !claim.queue) {
      const holder = await awaitResponse(this.#holderOf(claim.key), signal)
      if (holder !== null) return { kind: 'held', queued: false, ...(holder && { holder }) }
      if (signal.aborted) throw cancelledError(signal)
    }
    // A repeated acquire by the same owner reuses its queue entry.
    const known = this.#line.of(claim)
    const place = known ?? this.#line.join(claim, session)
    if (known) this.#line.again(place)
    await awaitResponse(place.joined, signal)
    const { holder } = place
    const held = { kind: 'held', queued: false, ...(holder && { holder }) } as const
    if (place.isRevoked || place.isUnwanted || this.#line.of(claim) !== place) return held
    if (place.isFirst) {
      // A waiter may have learned its position from a partitioned server, and a repeated acquire may follow a loss.
      const leftMs = session.lifetime.certainUntil - this.#clock.now()
      const isCertain = !place.isHeld && leftMs >= Math.min(claim.ttlMs, session.timeoutMs * WORTH)
      if (!isCertain && !(await awaitResponse(this.#line.confirm(place), signal))) return held
      return { kind: 'granted', fence: place.fence, ttlMs: this.#prolong(place, claim.ttlMs, enteredAt) }
    }
    if (claim.queue) return { ...held, queued: true, retryAfterMs: Math.ceil(place.stayMs / 3) }
    // Another client joined between the check and the create, and this caller does not want to wait.
    await awaitResponse(this.#line.letGo(place), signal)
    return held
  }

  /** Extends a lease by `ttlMs`, capped at the session's guaranteed lifetime. Returns the granted TTL. */
  #prolong(place: Place, ttlMs: number, enteredAt: number): number {
    const certainMs = place.session.lifetime.certainUntil - enteredAt
    const grantedMs = Math.max(1, Math.floor(Math.min(ttlMs, certainMs)))
    this.#line.hold(place, enteredAt + grantedMs)
    return grantedMs
  }

  /** Returns the holder's label, which may be empty, or `null` if the key is free. */
  async #holderOf(key: Key): Promise<string | null> {
    const folder = this.#tree.folder(key)
    for (let attempts = 1; ; attempts++) {
      const [first] = await this.#tree.line(folder, true)
      if (first === undefined) return null
      const node = await this.#tree.node(`${folder}/${first}`)
      if (node) return readData(node.data).label
      await pauseAfterConflict(this.#clock, attempts)
    }
  }

  /** Watches for a waiter without a queue entry. Any change to the queue may have freed the key. */
  async #overhear(key: Key, watch: { readonly isOpen: boolean }, hint: () => void): Promise<void> {
    const folder = this.#tree.folder(key)
    const changed = () => {
      if (!watch.isOpen) return
      hint()
      this.#overhear(key, watch, hint).catch(() => {})
    }
    await this.#client.watch(getChildren(folder, true), 'children', folder, changed).catch(hint)
  }

  /** Runs `work` with a connected session, and retries once if the connection is lost. `work` must be idempotent. */
  async #ask<T>(call: CallOptions, work: (session: Session, signal: Cancellation) => Promise<T>): Promise<T> {
    const signal = this.#checked(call)
    let broken: DisconnectedError | null = null
    for (;;) {
      try {
        const session = this.#client.usable ?? (await this.#client.connected(signal))
        return await work(session, signal)
      } catch (error) {
        const isBroken = error instanceof DisconnectedError && error.wasSent
        if (!isBroken || broken || this.#isClosed || signal.aborted) throw storeError(broken ?? error)
        broken = error
      }
    }
  }

  #checked(call: CallOptions): Cancellation {
    const signal = cancellationOf(call)
if (this.#isClosed) throw closedError(this.name)
    if (signal.aborted) throw cancelledError(signal)
    return signal
  }
}

function refuseTooLong(ttlMs: number, { timeoutMs }: Session, { sessionTimeoutMs }: Settings): void {
  if (ttlMs <= timeoutMs) return
  throw markPermanent(
    new StoreUnsafeError(
`zookeeper: ${optionName('ttlMs')} ${optionMs(ttlMs)} exceeds the session timeout of ${formatMs(timeoutMs)} ` + `that the servers allow (requested: ${formatMs(sessionTimeoutMs)}); ` + 'use a shorter TTL, or raise maxSessionTimeout on the servers',
    ),
  )
}
