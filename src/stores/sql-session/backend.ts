import { StoreError } from '../../errors.js'
import type { Finding } from '../../store.js'
import { formatMs, optionMs, optionName } from '../../util/message-style.js'
import type { Session } from './session.js'

/** One server, from a start to the next crash or restart, as one session sees it. */
export interface ServerLife {
  /** The number by which the server knows the session. */
  readonly pid: number
  /** Two sessions with the same one meet at the same locks. */
  readonly id: string
  readonly incarnation: string
  readonly version: string
  readonly serverTimeMs: number
  readonly isDurable: boolean
  /** Its user has given the session a name. */
  readonly isNamed: boolean
  /** Why it must not be used. */
  readonly refusal: Error | null
  /** From when it may grant, by our clock, and why not before. */
  readonly readyAt: number
  readonly why: string
  readonly findings: readonly Finding[]
}

export interface Statement {
  readonly text: string
  readonly values?: readonly string[]
  /** Prepared by this name, once for each connection, where the server has that. */
  readonly name?: string
  /** No caller awaits the reply, so the statement does not keep the process running. */
  readonly isBackground?: boolean
}

export interface WireEvents {
  /** It is of no use from now on. May come several times. */
  ended(error: unknown): void
  notified(text: string): void
}

/** Nobody need hold the key, and yet it cannot be granted for as long as somebody locks what grants need. */
export class LockedError extends StoreError {
  readonly why: string

  constructor(place: string, why: string, options?: ErrorOptions) {
    super(`${place}: ${why}`, 'none', options)
    this.why = why
  }
}

/** One connection. What is asked waits for what was asked before. */
export interface Wire {
  readonly place: string
  /** By what the server, or a pooler, has said when the connection was made. */
  readonly pid: number | undefined
  connect(): Promise<unknown>
  /** One value, as text: the answer has no more. */
  query(statement: Statement): Promise<string>
  hold(keepsRunning: boolean): void
  /** What another process can have a copy of. */
  readonly descriptor: number | null
  /** Says goodbye, where nothing is under way. */
  close(): void
  destroy(): void
}

/** What is asked of the server about locks; each answers with a text. */
export interface Questions {
  ask(name: string, values: readonly string[], signal?: { readonly aborted: boolean }): Promise<string>
  /** Of what was not sent yet nothing will come. */
  end(error: Error): void
}

/** What one kind of database has of its own. */
export interface Backend {
  /** Of the store: `postgres`. */
  readonly name: string
  /** For people: `PostgreSQL`. */
  readonly product: string
  readonly connectTimeoutMs: number
  open(events: WireEvents): Promise<Wire>
  /** Connects, looks at the server, and calls `session.begin`. */
  begin(session: Session, wire: Wire): Promise<void>
  /** The server has refused the statement: nothing of it lasts. */
  isAnswer(error: unknown): boolean
  /** For people, without what the statement carried. */
  textOf(error: unknown): string
  /** What was prepared for grants is not there any more. */
  lacksFences(error: unknown): boolean
  /** The server's clock, in ms since 1970. */
  readonly time: Statement
  /** From now on the server ends the session when it is silent for so long. */
  silence(ms: number): Statement
  /** Shows others who it is. */
  introduce?(label: string): Statement
}

/** Clocks and times are told in whole ms, or s, and each of two hosts has its own rate. */
const MARGIN = { rate: 1.02, ms: 1_000 }

/** Delayed restart: who has forgotten all locks grants nothing until every lease from before must have ended. */
export function readinessOf(
  ageMs: number,
  what: string,
  now: number,
  { trustRestart, maxTtlMs }: { readonly trustRestart: boolean; readonly maxTtlMs: number },
): Pick<ServerLife, 'readyAt' | 'why'> {
  const neededMs = trustRestart ? 0 : maxTtlMs * MARGIN.rate + MARGIN.ms
  // A server of unknown age counts as just started.
  const knownAgeMs = Number.isFinite(ageMs) ? Math.max(ageMs, 0) : 0
  return {
    readyAt: now + neededMs - knownAgeMs,
    why:
      `${what} ${Math.round(knownAgeMs / 1_000)} s ago, and knows no lock from before; it grants once every lease from before must have ended ` +
      `(${optionName('maxTtlMs')} ${optionMs(maxTtlMs)}). No wait, for development only, with ${optionName('trustRestart')}`,
  }
}

/** What doctor says of a server that is young, or trusted to be none. */
export function readinessFinding(
  readyAt: number,
  now: number,
  { trustRestart }: { readonly trustRestart: boolean },
): readonly [Finding['level'], string] | null {
  if (trustRestart)
    return [
      'warning',
      `${optionName('trustRestart')} is set: after a restart, a holder from before that was cut off may still be at work`,
    ]
  return readyAt > now ? ['warning', `not ready for another ${formatMs(Math.ceil(readyAt - now))}`] : null
}
