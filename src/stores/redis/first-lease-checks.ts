/**
 * The checks that a store must pass before its first lease. Once it has passed, they never stop it. They apply only to
 * acquisitions, so a new process can always renew, adopt or release a lease.
 */
import { StoreUnsafeError } from '../../errors.js'
import type { Cancellation, Claim } from '../../store.js'
import { shareWhilePending } from '../../util/async.js'
import { unlessAborted } from '../../util/cancellation.js'
import { markPermanent } from '../../util/permanent-error.js'
import { resultWithin } from '../../util/within.js'
import type { NotReady } from '../shared/grace-advice.js'
import { LayoutGate } from '../shared/layout-gate.js'
import type { Connection } from './connection.js'
import type { ConnectionProvider } from './connection-manager.js'
import type { RedisClient } from './drivers/driver.js'
import type { MismatchCheck } from './mismatch.js'
import type { Settings } from './options.js'

/** The application's connection may be blocked, as by BLPOP. Its database then remains unknown. */
const SELECTED_DATABASE_WAIT_MS = 250

type Client = Omit<RedisClient, 'connect'>

export class FirstLeaseChecks {
  readonly #client: Client
  readonly #settings: Settings
  readonly #connections: ConnectionProvider
  readonly #mismatch: MismatchCheck
  readonly #layout = new LayoutGate()
  /** The pending checks, by owner token. */
  readonly #pending = new Map<string, Promise<unknown>>()

  constructor(client: Client, settings: Settings, connections: ConnectionProvider, mismatch: MismatchCheck) {
    this.#client = client
    this.#settings = settings
    this.#connections = connections
    this.#mismatch = mismatch
  }

  /** Whether the claim can do without `check()`. */
  admits(claim: Claim): boolean {
    return this.#settings.isAdmitted && !this.#ignoresKeyPrefix(claim) && this.#passesLayout(claim)
  }

  /**
   * Resolves with a refusal if the store is not ready. Only a refusal makes it ask the server again.
   * @throws StoreUnsafeError if the client or the server needs another option.
   */
  check(claim: Claim, signal: Cancellation): Promise<NotReady | undefined> {
    const checking = this.#check(claim, signal).finally(() => this.#pending.delete(claim.owner))
    this.#pending.set(claim.owner, checking)
    return checking
  }

  /** Keeps a release behind its owner's acquisition, whose grant it would otherwise miss. */
  after<T>(owner: string, release: () => Promise<T>): Promise<T> {
    return this.#pending.get(owner)?.then(release, release) ?? release()
  }

  async #check(claim: Claim, signal: Cancellation): Promise<NotReady | undefined> {
    const settings = this.#settings
    if (this.#ignoresKeyPrefix(claim)) throw this.#mistake(describeKeyPrefix(settings.ignoredKeyPrefix as string))
    // The question shares the round trips of connecting.
    const selected = settings.isAdmitted ? undefined : this.#readSelected()
    const connection = this.#connections.usable ?? (await this.#connections.use(signal))
    if (!settings.isAdmitted) {
      await unlessAborted(this.#checkSetup(connection, selected), signal)
      settings.isAdmitted = true
    }
    if (this.#passesLayout(claim)) return undefined
    if (this.#mismatch.hasOutdatedConflict) await unlessAborted(this.#refresh(connection), signal)
    return this.#layout.decide(claim, this.#mismatch.conflicts(), settings.environment.clock.now())
  }

  /** A quorum decides for all its members, because the others could form a majority without this one. */
  #passesLayout(claim: Claim): boolean {
    return this.#layout.isOpenFor(claim) || !this.#mismatch.isSingleServer
  }

  #ignoresKeyPrefix({ key }: Claim): boolean {
    return Boolean(this.#settings.ignoredKeyPrefix) && key.namespace === 'default'
  }

  readonly #refresh = shareWhilePending((connection: Connection) => this.#mismatch.refresh(connection))

  readonly #readSelected = shareWhilePending(async () =>
    this.#settings.database === undefined ? this.#client.readSelectedDatabase?.().catch(() => undefined) : undefined,
  )

  async #checkSetup(connection: Connection, early: Promise<number | undefined> | undefined): Promise<void> {
    const { location, database = 0 } = this.#client
    const { hiddenEviction } = connection.server
    if (hiddenEviction) {
      // The next attempt inspects the server again, whose statistics may have been reset.
      connection.retireIfOutdated()
      throw new StoreUnsafeError(`${location} ${hiddenEviction}`)
    }
    // The application's client may have been connecting too.
    const reading = Promise.resolve(early).then((selected) => selected ?? this.#readSelected())
    const selected = await resultWithin(this.#settings.environment.clock, SELECTED_DATABASE_WAIT_MS, reading)
    if ((selected ?? database) !== database) throw this.#mistake(describeSelect(selected as number, database))
  }

  #mistake(problem: string): StoreUnsafeError {
    return markPermanent(new StoreUnsafeError(`${this.#client.location}: ${problem}`))
  }
}

const describeKeyPrefix = (keyPrefix: string): string =>
  `the client's keyPrefix ${JSON.stringify(keyPrefix)} does not apply to leases, so applications with other ` +
  "prefixes would share its locks and jobs. To keep the current keys, pass prefix: 'holdfast' to redisStore. " +
  'To separate them, give each its own namespace instead; a running application must follow ' +
  'docs/stores/changing-stores.md'

const describeSelect = (selected: number, database: number): string =>
  `the client has selected database ${selected}, but leases are stored in database ${database}, which the client was ` +
  'created with, and leases in different databases do not exclude each other. To keep the current keys, pass ' +
  `database: ${database} to redisStore in every process. To change to ${selected}, follow ` +
  'docs/stores/changing-stores.md'
