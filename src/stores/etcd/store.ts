import type { Environment, Timer } from '../../runtime/environment.js'
import type {
  AcquireOutcome, CallOptions, Cancellation, Claim, ClaimRef, HeldRef, Holding, Key, Probe, ReleaseOptions, ReleaseOutcome, RenewOutcome,
  RevokeOutcome, Store, StoreTraits, Watch,
} from '../../store.js'
import { deferred } from '../../util/async.js'
import { cancellationOf, cancelledError, unlessAborted } from '../../util/cancellation.js'
import { acquire } from './acquiring.js'
import { Claims } from './claims.js'
import { Client } from './client.js'
import { release, renew } from './holding.js'
import { KeySpace } from './keys.js'
import { Operator } from './operator.js'
import { traits } from './options.js'
import { probe } from './server-life.js'


/** Delay before an ended key watch is re-established for a waiter that is not queued. */
const WATCH_AGAIN_MS = 500
/** How long a caller that is waiting for a watch to be established keeps the process alive. */
const WATCH_SETUP_MS = 30_000

/** Stores each claim as an etcd key attached to its own etcd lease. The oldest claim on a key is the holder. */
export class EtcdStore implements Store {
  readonly name = 'etcd'
  readonly traits: StoreTraits = traits
  readonly #client: Client
  readonly #environment: Environment
  readonly #space: KeySpace
  readonly #claims: Claims
  readonly #operator: Operator

  constructor(client: Client, space: KeySpace, environment: Environment) {
    this.#client = client
    this.#environment = environment
    this.#space = space
    this.#claims = new Claims(client, environment, space)
    this.#operator = new Operator(client, environment.clock, space)
  }

  get location(): string {
    return this.#client.place
  }

  acquire(claim: Claim, call: CallOptions): Promise<AcquireOutcome> {
    return acquire(this.#claims, claim, cancellationOf(call))
  }

  renew(held: HeldRef, call: CallOptions): Promise<RenewOutcome> {
    return renew(this.#claims, held, cancellationOf(call))
  }

  release(ref: ClaimRef, call: ReleaseOptions): Promise<ReleaseOutcome> {
    return release(this.#claims, ref, call.keepMs ?? 0, cancellationOf(call))
  }

  inspect(key: Key, call: CallOptions): Promise<Holding | null> {
    return this.#operator.inspect(key, cancellationOf(call))
  }

  list(namespace: string, prefix: string, call: CallOptions): AsyncIterable<Holding> {
    return this.#operator.list(namespace, prefix, cancellationOf(call))
  }

  revoke(key: Key, { force }: { readonly force: boolean }, call: CallOptions): Promise<RevokeOutcome> {
    return this.#operator.revoke(key, force, cancellationOf(call))
  }

  async watch(ref: ClaimRef | HeldRef, onHint: () => void, call: CallOptions): Promise<Watch> {
    const signal = cancellationOf(call)
    if (signal.aborted) throw cancelledError(signal)
    this.#client.refuseWhenClosed()
    const claimed = this.#claims.of(ref)
    if (!claimed || (!claimed.isHeld && !claimed.place)) return this.#watchKey(ref, onHint, signal)
    const close = claimed.hear(onHint)
    if (claimed.isHeld) claimed.listenToOwn()
    return { sinceAsked: true, close }
  }

  async probe(call: CallOptions): Promise<Probe> {
    return probe(this.#client, this.#space, cancellationOf(call))
  }

  async close(): Promise<void> {
    this.#claims.watches.close()
    this.#client.close()
  }

  /** Watches for a waiter with no known queue entry. Any deletion under the key may have freed it. */
  async #watchKey({ key }: ClaimRef, onHint: () => void, signal: Cancellation): Promise<Watch> {
    const { clock } = this.#environment
    let isClosed = false
    let timer: Timer | undefined
    let stop = () => {}
    const { promise, resolve: armed } = deferred()
    const listen = () => {
      stop = this.#claims.watches.watch({
        range: this.#space.lease(key).all,
        from: 0n,
        onlyGone: true,
        armed,
        changed: (isOver) => {
          if (isOver && !isClosed) timer = clock.timer(WATCH_AGAIN_MS, listen)
          onHint()
        },
      })
    }
    const close = () => {
      isClosed = true
      timer?.cancel()
      stop()
    }
    listen()
    const keepAlive = clock.timer(WATCH_SETUP_MS, () => {}, { keepAlive: true })
    try {
      await unlessAborted(promise, signal)
      return { close }
    } catch (error) {
      close()
      throw error
    } finally {
      keepAlive.cancel()
    }
  }
}
