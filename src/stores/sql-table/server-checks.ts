import { StoreError, StoreUnsafeError } from '../../errors.js'
import type { AcquireOutcome, Claim, Finding, Probe } from '../../store.js'
import { optionMs, optionName } from '../../util/message-style.js'
import { markPermanent } from '../../util/permanent-error.js'
import type { Warn } from '../../util/warnings.js'
import { MAX_TTL_MS } from '../shared/options.js'
import { restartGrace, restartGraceFinding } from '../sql-session/server-info.js'
import { PoolBatcher } from './batcher.js'
import type { TableDialect, TableServer } from './dialect.js'
import { type TableSettings, tableTraits } from './options.js'

type NotReady = Extract<AcquireOutcome, { kind: 'not-ready' }>

const RECHECK_MS = 30_000
/** How long callers join a check in flight. Its connection may be dead. */
const JOIN_MS = 1_000

/** Decides whether the server may grant leases. A pool hides reconnections, so the checks are repeated. */
export class ServerChecks {
  readonly #dialect: TableDialect
  readonly #settings: TableSettings
  readonly #warn: Warn
  readonly #maxVolatileTtlMs: number
  readonly #freshChecks: PoolBatcher<null, TableServer>
  #cached: { readonly server: Promise<TableServer>; until: number } | undefined

  constructor(dialect: TableDialect, settings: TableSettings, warn: Warn) {
    this.#dialect = dialect
    this.#settings = settings
    this.#warn = warn
    this.#maxVolatileTtlMs = settings.maxTtlMs ?? MAX_TTL_MS.default
    this.#freshChecks = new PoolBatcher(settings.environment.clock, {
      maxSize: Number.POSITIVE_INFINITY,
      send: (batch) => this.#refresh().then((server) => batch.map(() => server)),
    })
  }

  /**
   * Returns the result of a recent check.
   * @throws StoreUnsafeError if the server is refused.
   */
  recent(): Promise<TableServer> {
    return this.#cached && this.#now() < this.#cached.until ? this.#cached.server : this.#refresh()
  }

  /** As `recent`, but the check starts after this call. */
  fresh(): Promise<TableServer> {
    return this.#freshChecks.submit(null)
  }

  #refresh(): Promise<TableServer> {
    const cached = { server: this.#inspect(), until: this.#now() + JOIN_MS }
    this.#cached = cached
    const keepFor = (ms: number) => {
      cached.until = this.#now() + ms
    }
    cached.server.then(
      (server) => keepFor(this.#graceOf(server) ? 0 : RECHECK_MS),
      () => keepFor(0),
    )
    return cached.server
  }

  invalidate(): void {
    this.#cached = undefined
  }

  needsGrace(server: TableServer): boolean {
    return server.notDurable !== null && !this.#settings.trustRestart
  }

  /**
   * Returns `not-ready` during the restart grace period, and otherwise `null`.
   * @throws StoreUnsafeError if the lease could outlast that period.
   */
  notReady(server: TableServer, { ttlMs }: Pick<Claim, 'ttlMs'>): NotReady | null {
    if (!this.needsGrace(server)) return null
    if (ttlMs > this.#maxVolatileTtlMs)
      throw markPermanent(
        new StoreUnsafeError(
          `${this.#describe(server)}, or set ${optionName('maxTtlMs')} to ${optionMs(ttlMs)} on all clients: ` +
            `the restart grace period only covers a TTL of ${optionMs(this.#maxVolatileTtlMs)}`,
        ),
      )
    this.#warn('HOLDFAST_NOT_DURABLE', `${this.#describe(server)} to avoid a grace period after each restart.`)
    const grace = this.#graceOf(server)
    return grace && { kind: 'not-ready', why: grace.why, retryAfterMs: Math.ceil(grace.readyAt), restartGrace: true }
  }

  async probe(): Promise<Probe> {
    const server = await this.#dialect.inspectServer()
    const { id, incarnation, version, serverTimeMs, refusal } = server
    const findings: Finding[] = [...server.findings]
    const traits = tableTraits(this.#settings.maxTtlMs)
    if (refusal) findings.push({ level: 'unsafe', message: refusal.message })
    if (server.notDurable === null) return { id, incarnation, version, serverTimeMs, findings, traits }
    findings.push({ level: 'warning', message: this.#describe(server) })
    const grace = restartGraceFinding(this.#graceOf(server)?.readyAt ?? 0, 0, this.#settings)
    if (grace) findings.push({ level: grace[0], message: `${this.#dialect.location}: ${grace[1]}` })
    return { id, incarnation, version, serverTimeMs, findings, traits: { ...traits, fencing: 'volatile' } }
  }

  async #inspect(): Promise<TableServer> {
    const server = await this.#dialect.inspectServer().catch((error: unknown) => {
      throw error instanceof StoreError ? new StoreError(error.message, 'none', { cause: error.cause }) : error
    })
    if (server.refusal) throw server.refusal
    return server
  }

  /** Returns the grace period that was running when the server was checked. `readyAt` counts from that time. */
  #graceOf(server: TableServer): ReturnType<typeof restartGrace> | null {
    if (!this.needsGrace(server)) return null
    const grace = restartGrace(server.uptimeMs, 'started', 0, { trustRestart: false, maxTtlMs: this.#maxVolatileTtlMs })
    return grace.readyAt > 0 ? grace : null
  }

  #describe({ notDurable }: TableServer): string {
    return `${this.#dialect.location}: a crash can lose leases because ${notDurable}. Make commits durable`
  }

  #now(): number {
    return this.#settings.environment.clock.now()
  }
}
