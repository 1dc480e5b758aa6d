/** The jobs of the soak, and the faults that a seed draws for them. */
import type { SeededRandom } from '../../simulation/index.js'

export const TTL_MS = 3_000
/** Some outages end before the server ends an idle transaction, and some after. */
export const IDLE_MS = 2 * TTL_MS

const DRIVERS = { PostgreSQL: 'pg', MariaDB: 'mysql2' }
export const DATABASES = ['PostgreSQL', 'MariaDB'] as const
export const CLIENTS = ['driver', 'Kysely', 'Drizzle'] as const

export interface Job {
  readonly database: (typeof DATABASES)[number]
  readonly client: (typeof CLIENTS)[number]
  /** `write` is the control. */
  readonly method: 'once' | 'write' | 'each'
}

/** The items of each planned time of `each()`. */
export const STEPS = 60

export const clientName = ({ database, client }: Job): string => (client === 'driver' ? DRIVERS[database] : client)

export const keyOf = ({ database, client, method }: Job): string => `${database}-${client}-${method}`

/**
 * The points of an attempt, in order. At `commit`, the proxy holds the COMMIT. At `reply`, it holds the server's reply
 * to it. The replica reports the others: before the guard's call, after the job's INSERT, and after the call.
 */
export const POINTS = ['start', 'insert', 'commit', 'reply', 'end'] as const
export type Point = (typeof POINTS)[number]

export const KINDS = ['kill', 'pause', 'drain', 'disconnect', 'partition', 'lost-reply', 'late-commit'] as const
export type Kind = (typeof KINDS)[number]

export interface Fault {
  readonly kind: Kind
  readonly point: Point
  /** With 0, the attempt waits at the point for the fault. Otherwise it goes on, and is struck this much later. */
  readonly afterMs: number
  /** Chooses how long the fault lasts, from 0 to 1. */
  readonly length: number
  /** How often the attempt passes the point before it is struck. Only steps reach a point more than once. */
  readonly passes?: number
}

/** Yields the faults of one job. Each kind occurs once before any occurs again, so that a short run has them all. */
export function* drawFaults(random: SeededRandom, kinds: readonly Kind[] = KINDS): Generator<Fault, never> {
  for (;;)
    for (const left = [...kinds]; left.length > 0;) {
      const [kind] = left.splice(random.below(left.length), 1) as [Kind]
      const length = random.next()
      if (kind === 'lost-reply') yield { kind, point: 'reply', afterMs: 0, length }
      else if (kind === 'late-commit') yield { kind, point: 'commit', afterMs: 0, length }
      else yield { kind, point: random.pick(POINTS), afterMs: random.chance(0.3) ? 1 + random.below(15) : 0, length }
    }
}

/** A job of `each()` draws these twice as often as the others, and only they count towards its number of faults. */
export const MAIN_KINDS: readonly Kind[] = ['kill', 'pause', 'drain', 'lost-reply']

/** Yields the faults of a job of `each()`. Most of them strike after some steps have committed. */
export function* drawStepFaults(random: SeededRandom): Generator<Fault, never> {
  const faults = drawFaults(random, [...KINDS, ...MAIN_KINDS])
  for (;;) {
    const fault = faults.next().value
    if (fault.point !== 'start' && fault.point !== 'end') yield { ...fault, passes: random.below(16) }
    else if (random.chance(0.3)) yield fault
    else yield { ...fault, point: random.pick(['insert', 'commit'] as const), passes: random.below(16) }
  }
}
