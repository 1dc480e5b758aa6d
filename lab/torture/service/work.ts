/** Measures the work that the service did, and failed to do, in a span of time. */
import { type Call, type Hold, type ServiceRecord, WORKERS } from '../history.js'
import { LEADER_KEY } from '../worker/protocol.js'

export interface Span {
  readonly from: number
  readonly until: number
}

export const lengthOf = ({ from, until }: Span): number => until - from

/** Returns the parts of `span` that none of the holds covers. They must be sorted by their start. */
function gaps(holds: readonly Hold[], span: Span): Span[] {
  const found: Span[] = []
  let from = span.from
  for (const hold of holds) {
    if (hold.from >= span.until) break
    if (hold.from > from) found.push({ from, until: hold.from })
    from = Math.max(from, hold.until)
  }
  return from < span.until ? [...found, { from, until: span.until }] : found
}

export class Work {
  readonly #holds: readonly Hold[]
  readonly #terms: readonly Hold[]
  readonly #turns: readonly Hold[]
  readonly #slotsRun: ReadonlySet<number | undefined>
  readonly #waitLimitMs: number

  constructor(holds: readonly Hold[], { waitLimitMs }: ServiceRecord) {
    this.#holds = holds.toSorted((a, b) => a.from - b.from)
    this.#terms = this.#holds.filter(({ key }) => key === LEADER_KEY)
    this.#turns = this.#holds.filter(({ workload }) => workload === 'lease')
    this.#slotsRun = new Set(holds.map(({ slot }) => slot))
    this.#waitLimitMs = waitLimitMs
  }

  /** Sorts calls into those on free keys, of which the late ones count as failed, and slots. */
  outcomes(all: readonly Call[]) {
    const calls = all.filter(({ slot }) => slot === undefined)
    const slots = [...new Set(all.flatMap(({ slot }) => slot ?? []))]
    return {
      calls,
      failed: calls.filter(({ at, endedAt, failure }) => failure !== null || endedAt - at > this.#waitLimitMs),
      slots,
      missed: slots.filter((slot) => !this.#slotsRun.has(slot)),
    }
  }

  leaderless(span: Span): Span[] {
    return gaps(this.#terms, span)
  }

  lost({ from, until }: Span): Hold[] {
    return this.#holds.filter((hold) => hold.state === 'lost' && from <= hold.until && hold.until < until)
  }

  /** Counts the turns on the shared key that were in progress at some time in the span. */
  turns({ from, until }: Span): number {
    return this.#turns.filter((hold) => from < hold.until && hold.from < until).length
  }

  /** Returns each worker's longest time without the shared key, for which it asks again as soon as it can. */
  longestWaits(span: Span): Span[] {
    return Array.from({ length: WORKERS }, (_, index) => {
      const own = this.#turns.filter(({ worker }) => worker === index)
      const none = { from: span.from, until: span.from }
      return gaps(own, span).reduce((longest, gap) => (lengthOf(gap) > lengthOf(longest) ? gap : longest), none)
    })
  }
}

export const totalMs = (spans: readonly Span[]): number => spans.reduce((sum, span) => sum + lengthOf(span), 0)

/** Measures each period that has begun. */
export function measurePeriods(holds: readonly Hold[], record: ServiceRecord) {
  const work = new Work(holds, record)
  return record.periods
    .filter((period) => lengthOf(period) > 0)
    .map((period) => {
      const { from, until, blocked } = period
      const made = record.calls.filter(({ at }) => from <= at && at < until)
      return {
        period,
        made,
        ...work.outcomes(made),
        leaderless: work.leaderless(period),
        lost: work.lost({ from: blocked?.from ?? from, until }).filter(({ key }) => key !== blocked?.key),
        waits: blocked ? null : work.longestWaits(period),
      }
    })
}

export type Measured = ReturnType<typeof measurePeriods>[number]
