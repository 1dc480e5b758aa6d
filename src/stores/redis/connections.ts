import { StoreError } from '../../errors.js'
import type { Cancellation } from '../../store.js'
import { cancelledError, unlessAborted } from '../../util/cancellation.js'
import { formatMs } from '../../util/message-style.js'
import type { RedisClient } from './client.js'
import { Connection, OtherLifeError } from './connection.js'
import { allowEvictionName } from './findings.js'
import type { Counter } from './keys.js'
import type { Settings } from './options.js'
import { withoutSecrets } from './replies.js'
import { inspectServer, type ServerLife, Sightings } from './server-life.js'

/** While connecting stalls, this many attempts start within one connect timeout, in case packets were lost. */
const ATTEMPTS_PER_TIMEOUT = 5
/** After a failure, calls share its error for this long instead of trying again each by itself. */
const FAILED_FOR_MS = 25
/** Replaced connections that are kept for late answers. */
const MAX_RETIRED = 4

interface Failure {
  readonly error: unknown
  readonly until: number
}

/** How often one question was asked again, and why. */
export class Tries {
  elsewhere = 0
  later = 0
}

/** Where the questions of one store go. */
export interface Servers {
  /** The connection for what is asked now, where nothing needs to be waited for. */
  readonly usable: Connection | null
  /** @throws StoreError `none` when there is none, the store is closed, or `signal` aborts first. */
  use(signal: Cancellation): Promise<Connection>
  /** Where what failed with `error` may be asked again. @throws `error` where it may not. */
  instead(error: unknown, tries: Tries, signal: Cancellation): Promise<Connection>
  close(): void
}

/** The connection for what is asked now: opened when first needed, replaced when it ended or hangs. */
export class Connections implements Servers {
  readonly #client: RedisClient
  readonly #settings: Settings
  readonly #counter: Counter | null
  readonly #sightings = new Sightings()
  #current: Connection | null = null
  /** The latest try. */
  #opening: { readonly connection: Promise<Connection>; readonly since: number } | null = null
  #failed: Failure | null = null
  /** All that have not ended. */
  readonly #open = new Set<Connection>()
  #closed = false

  /** `counter`: `null` for a node of a cluster, where there are several. */
  constructor(client: RedisClient, settings: Settings, counter: Counter | null) {
    this.#client = client
    this.#settings = settings
    this.#counter = counter
  }

  /** The present one, where nothing needs to be waited for. */
  get usable(): Connection | null {
    return !this.#closed && this.#current?.usable ? this.#current : null
  }

  /** @throws StoreError `none` when there is none, the store is closed, or `signal` aborts first. */
  async use(signal: Cancellation): Promise<Connection> {
    this.#refuseWhenUseless(signal)
    const usable = this.usable
    if (usable) return usable
    const now = this.#settings.environment.clock.now()
    if (this.#failed && now < this.#failed.until) throw this.#failed.error
    const isFresh = this.#opening && now < this.#opening.since + this.#settings.connectTimeoutMs / ATTEMPTS_PER_TIMEOUT
    const { connection } = this.#opening && isFresh ? this.#opening : this.#openAnother(now)
    return unlessAborted(connection, signal)
  }

  /** Once more where the server turns out to be another one: it did nothing, and is looked at by then. */
  async instead(error: unknown, tries: Tries, signal: Cancellation): Promise<Connection> {
    if (!(error instanceof OtherLifeError) || tries.elsewhere++ > 0) throw error
    return this.use(signal)
  }

  #openAnother(now: number): { readonly connection: Promise<Connection> } {
    const opening = { connection: eitherOf(this.#opening?.connection, this.#connect()), since: now }
    this.#opening = opening
    const over = (failed: Failure | null) => {
      if (this.#opening !== opening) return
      this.#opening = null
      this.#failed = failed
    }
    opening.connection.then(
      () => over(null),
      (error) => over({ error, until: this.#settings.environment.clock.now() + FAILED_FOR_MS }),
    )
    return opening
  }

  #refuseWhenUseless(signal: Cancellation): void {
    if (this.#closed) throw new StoreError(`${this.#client.place}: the store is closed`, 'none')
    if (signal.aborted) throw cancelledError(signal)
  }

  /** Nothing more is asked there; what was asked may still be answered. */
  leave(): void {
    this.#closed = true
    for (const connection of this.#open) connection.retire()
  }

  close(): void {
    this.#closed = true
    for (const connection of this.#open) connection.end(new Error('the store was closed'))
  }

  /** Looks at the server as it is now. */
  async look(connection: Connection): Promise<ServerLife> {
    const ask = (...args: string[]) => connection.request(args, this.#settings.connectTimeoutMs)
    const life = await inspectServer(ask, this.#client.place, this.#counter, this.#settings, this.#sightings)
    connection.life = life
    if (life.hidesEvictionPolicy && !this.#settings.allowEviction) {
      this.#settings.warnings.warn(
        'HOLDFAST_REDIS_EVICTION_UNKNOWN',
        `${this.#client.place} does not report its eviction policy. Any policy other than noeviction can delete a ` +
          "lease while it is held. Check maxmemory-policy in the server's or provider's settings, then set " +
          `${allowEvictionName()} to turn off this warning.`,
      )
    }
    return life
  }

  async #connect(): Promise<Connection> {
    const { clock } = this.#settings.environment
    const connection: Connection = new Connection(this.#client, clock, () => this.#open.delete(connection))
    connection.look = () => this.look(connection)
    this.#open.add(connection)
    const { connectTimeoutMs } = this.#settings
    let failure = `not connected and logged in within ${formatMs(connectTimeoutMs)}`
    const timer = clock.timer(connectTimeoutMs, () => connection.end(new Error(failure)), { afterIo: true })
    try {
      await connection.ready()
      failure = `no answer within ${formatMs(connectTimeoutMs)} of connecting`
      await this.look(connection)
    } catch (error) {
      connection.end(error)
      // Nothing that matters was asked.
      throw new StoreError(error instanceof Error ? error.message : String(error), 'none', {
        cause: withoutSecrets(error),
      })
    } finally {
      timer.cancel()
    }
    // A later try was faster.
    if (this.#current?.usable) {
      connection.retire()
      return this.#current
    }
    this.#current?.retire()
    this.#current = connection
    this.#limitRetired()
    return connection
  }

  #limitRetired(): void {
    for (const connection of this.#open) {
      if (this.#open.size <= MAX_RETIRED + 1) return
      if (connection !== this.#current) connection.end(new Error('it was replaced and did not answer'))
    }
  }
}

/** The later one decides, unless the earlier one is there first after all: who waits need not wait for the later one then. */
async function eitherOf(earlier: Promise<Connection> | undefined, later: Promise<Connection>): Promise<Connection> {
  if (!earlier) return later
  return new Promise((resolve, reject) => {
    earlier.then(resolve, () => {})
    later.then(resolve, reject)
  })
}
