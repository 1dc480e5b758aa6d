import { StoreError } from '../errors.js'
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
  ReleaseOptions,
  ReleaseOutcome,
  RenewOutcome,
  RevokeOutcome,
  Store,
  StoreTraits,
  Watch,
} from '../store.js'
import { cancellationOf, unlessAborted } from '../util/cancellation.js'
import { heldBy, holdingIn, unusable } from './redis/answers.js'
import { clientOf, type RedisClient, type RedisClientLike } from './redis/client.js'
import { ClusterStore } from './redis/cluster-store.js'
import type { Connection } from './redis/connection.js'
import { Connections, type Servers, Tries } from './redis/connections.js'
import { createDatabaseCheck } from './redis/database.js'
import { type Ears, Hints } from './redis/hints.js'
import { type Asked, patienceOf } from './redis/item.js'
import { KeySpace, labelField, ownerField } from './redis/keys.js'
import { held, keysLike } from './redis/listing.js'
import { checked, type RedisOptions, type Settings } from './redis/options.js'
import { Places } from './redis/places.js'
import { letGo, TooFewReplicasError } from './redis/replicas.js'
import type { StepName } from './redis/scripts.js'
import { Steps } from './redis/steps.js'
import { traitsOf } from './redis/traits.js'
import { UNCANCELLED } from './redis/uncancelled.js'

export type { RedisClientLike } from './redis/client.js'
export type { RedisOptions } from './redis/options.js'
export { type RedisSentinelOptions, redisSentinel } from './redis/sentinel-clients.js'
export { redisTraits } from './redis/traits.js'

/**
 * Leases on Redis (6.2 or newer; Valkey too), on one server, on the master that Sentinel names, or on a Cluster, by the kind of the
 * client; through connections of its own, which are made like the client's. Loaded drivers, queues and prefixes of the client play no part, and it need not be connected.
 *
 * A lease is exclusive unless the server's wall clock is moved, it evicts (refused), it is flushed, or it fails over to a
 * replica; the fence covers what does not depend on time. See `docs/stores/redis.md`.
 * @throws TypeError for what is no client of ioredis or node-redis, RangeError for an option out of bounds.
 */
export function redisStore(client: RedisClientLike, options: RedisOptions = {}): Store {
  const settings = checked(options)
  const source = clientOf(client, settings.database)
  if ('seeds' in source) return new ClusterStore(source, settings, (...parts) => new RedisStore(...parts))
  const keys = new KeySpace(settings.prefix)
  const connections = new Connections(source, settings, keys.counter)
  return new RedisStore(source, settings, keys, connections, new Hints(source, settings))
}

/** A call that is not about a lease's own time is answered within this, or others go another way. */
const PATIENCE_MS = 1_000
const PATIENT = { patienceMs: PATIENCE_MS } as const
const RELEASED = { kind: 'released' } as const
const ABSENT = { kind: 'absent' } as const

type Client = Omit<RedisClient, 'connect'>
type Work<T> = (connection: Connection, signal: Cancellation) => Promise<T>

class RedisStore implements Store {
  readonly name = 'redis'
  readonly location: string
  readonly traits: StoreTraits
  readonly onWarning: NonNullable<Store['onWarning']>
  readonly #client: Client
  readonly #settings: Settings
  readonly #keys: KeySpace
  readonly #connections: Servers
  readonly #steps: Steps
  readonly #hints: Ears
  readonly #places: Places
  readonly #checkDatabase: (() => void) | undefined

  constructor(client: Client, settings: Settings, keys: KeySpace, connections: Servers, hints: Ears) {
    this.location = client.place
    this.traits = traitsOf(settings)
    this.onWarning = settings.warnings.subscribe
    this.#client = client
    this.#settings = settings
    this.#keys = keys
    this.#connections = connections
    this.#steps = new Steps(keys, settings.waitReplicas)
    this.#hints = hints
    this.#checkDatabase = createDatabaseCheck(client, settings)
    this.#places = new Places(hints, keys, settings.environment, (lease, number) =>
      this.#ask(UNCANCELLED, 'overdue', lease, number, PATIENT, (answer) => answer),
    )
  }

  acquire(claim: Claim, call: CallOptions): Promise<AcquireOutcome> {
    this.#checkDatabase?.()
    const answer = this.#on(call, (connection, signal) => this.#acquire(connection, claim, signal, 0))
    if (this.#settings.waitReplicas === 0) return answer
    return answer.catch((error) => {
      throw error instanceof TooFewReplicasError ? letGo(this, claim, error) : error
    })
  }

  renew(held: HeldRef, call: CallOptions): Promise<RenewOutcome> {
    const lease = this.#keys.lease(held.key)
    const { ttlMs, lockDelayMs, fence, fenceFloor } = held
    const arg = `${ownerField(held.owner)} ${fence} ${Math.ceil(ttlMs + lockDelayMs)} ${fenceFloor}`
    const asked = { patienceMs: patienceOf(ttlMs), when: 'soon' } as const
    return this.#ask(call, 'renew', lease, arg, asked, (answer) => {
      if (answer === 'y') return { kind: 'renewed', fence, ttlMs }
      const reason = answer === 'm' ? 'missing' : answer === 't' ? 'taken' : answer === 'r' ? 'revoked' : null
      return reason && { kind: 'lost', reason }
    })
  }

  release({ key, owner }: ClaimRef, call: ReleaseOptions): Promise<ReleaseOutcome> {
    this.#places.leave(owner)
    const arg = `${ownerField(owner)} ${Math.max(0, Math.ceil(call.keepMs ?? 0))} ${this.#places.channel}`
    const lease = this.#keys.lease(key)
    this.#steps.releaseBehind(lease, arg, (answer) => this.#places.passedOn(lease, answer))
    return this.#ask(call, 'release', lease, arg, PATIENT, (answer) => {
      this.#places.passedOn(lease, answer)
      return /^[yt]/.test(answer) ? RELEASED : answer === 'n' ? ABSENT : null
    })
  }

  revoke(key: Key, { force }: { readonly force: boolean }, call: CallOptions): Promise<RevokeOutcome> {
    const arg = `${force ? 1 : 0} ${this.#keys.revoked}`
    return this.#ask(call, 'revoke', this.#keys.lease(key), arg, PATIENT, (answer) => {
      const kind = answer === 'd' ? 'freed' : answer === 'r' ? 'refusing' : answer === 'n' ? 'absent' : null
      return kind && { kind }
    })
  }

  async inspect(key: Key, call: CallOptions): Promise<Holding | null> {
    const { holding } = await this.look(key, call)
    if (holding === undefined) throw this.#unusable('f', this.#keys.lease(key))
    return holding
  }

  /** `undefined` for what is no lease. */
  look(key: Key, call: CallOptions): Promise<{ readonly holding: Holding | null | undefined }> {
    const read = (answer: string) => ({ holding: holdingIn(answer, key) })
    return this.#ask(call, 'look', this.#keys.lease(key), '', PATIENT, read)
  }

  /** By SCAN, which never holds the server up and takes as long as it has keys of any kind. */
  async *list(namespace: string, prefix: string, call: CallOptions): AsyncGenerator<Holding> {
    const scan = (command: readonly string[]) =>
      this.#on(call, (connection, signal) => unlessAborted(connection.request(command, PATIENCE_MS), signal))
    const found = await keysLike(this.#keys.pattern(namespace, prefix), scan)
    const names = new Set(found.map((key) => this.#keys.nameIn(namespace, key)))
    yield* held(namespace, names, (key) => this.look(key, call))
  }

  watch(ref: ClaimRef | HeldRef, onHint: () => void, call: CallOptions): Promise<Watch> {
    return this.#hints.listen(this.#places.ear(ref), onHint, call)
  }

  probe(call: CallOptions): Promise<Probe> {
    return this.#on(call, async (connection, signal) => {
      const life = await unlessAborted(connection.look(), signal)
      return {
        id: `redis ${life.runId}`,
        incarnation: life.runId,
        serverTimeMs: life.serverTimeMs,
        version: life.version,
        // What takes a master's place may lack the last of its counter, however durable each of them is.
        traits: { ...this.traits, fencing: life.durable && !this.#client.findings ? 'durable' : 'volatile' },
        findings: [...life.findings, ...(this.#client.findings?.() ?? [])],
      }
    })
  }

  async close(): Promise<void> {
    this.#places.close()
    this.#hints.close()
    this.#connections.close()
  }

  #on<T>(call: CallOptions, work: Work<T>): Promise<T> {
    const signal = cancellationOf(call)
    return this.#once(signal, work).catch((error) => this.#again(error, new Tries(), signal, work))
  }

  /** Where nothing was done: at the server that took the place of the other, or that a node of a cluster names. */
  async #again<T>(error: unknown, tries: Tries, signal: Cancellation, work: Work<T>): Promise<T> {
    const connection = await this.#connections.instead(error, tries, signal)
    return work(connection, signal).catch((next) => this.#again(next, tries, signal, work))
  }

  #once<T>(signal: Cancellation, work: Work<T>): Promise<T> {
    const connection = this.#connections.usable
    if (connection && !signal.aborted) return work(connection, signal)
    return this.#connections.use(signal).then((opened) => work(opened, signal))
  }

  /** `read` gives null for what is no answer to this question. */
  #ask<T>(
    call: CallOptions,
    step: StepName,
    lease: string,
    arg: string,
    { patienceMs, when = 'now' }: Omit<Asked, 'signal'>,
    read: (answer: string) => T | null,
  ): Promise<T> {
    return this.#on(call, (connection, signal) =>
      this.#steps.ask(connection, step, lease, arg, { signal, patienceMs, when }).then((answer) => {
        const outcome = read(answer)
        if (outcome === null) throw this.#unusable(answer, lease)
        return outcome
      }),
    )
  }

  async #notReady(connection: Connection, now: number): Promise<AcquireOutcome> {
    const { refusal, readyAt, why } = connection.life
    if (refusal) throw connection.outdated() ?? refusal
    return { kind: 'not-ready', why, retryAfterMs: Math.ceil(readyAt - now) }
  }

  #acquire(connection: Connection, claim: Claim, signal: Cancellation, attempts: number): Promise<AcquireOutcome> {
    const { clock } = this.#settings.environment
    const now = clock.now()
    if (connection.life.refusal || now < connection.life.readyAt) return this.#notReady(connection, now)
    const { ttlMs, lockDelayMs, minHoldMs, fenceFloor } = claim
    const lease = this.#keys.lease(claim.key)
    // What lands when nobody can use it any more would only stand in the way.
    const before = Math.ceil(now * 1000 + connection.aheadUs + ttlMs * 1000)
    const keptMs = Math.ceil(Math.max(ttlMs + lockDelayMs, minHoldMs))
    const { stayMs, channel } = this.#places.wish(claim)
    const arg = `${ownerField(claim.owner)} ${keptMs} ${before} ${fenceFloor} ${stayMs} ${channel} ${labelField(claim.label)}`
    const asked = { signal, patienceMs: patienceOf(ttlMs) }
    return this.#steps.ask(connection, 'acquire', lease, arg, asked).then((answer) => {
      this.#places.answered(claim.owner, channel, answer)
      const rest = answer.slice(2)
      if (answer.startsWith('g ')) return { kind: 'granted', fence: BigInt(rest), ttlMs }
      if (/^[hqd] /.test(answer)) return heldBy(rest, !answer.startsWith('h'))
      if (!answer.startsWith('l ')) throw this.#unusable(answer, lease)
      // It did nothing, so it may be asked again, unless we were late: a slow answer says nothing of the server's clock.
      if (attempts > 0 || clock.now() - now > ttlMs / 2)
        throw new StoreError(`${this.location}: the question came too late to be of use`, 'none')
      connection.aheadUs = Number(rest) - now * 1000
      return this.#acquire(connection, claim, signal, attempts + 1)
    })
  }

  #unusable(answer: string, lease: string): StoreError {
    return unusable(answer, lease, this.#keys, this.location)
  }
}
