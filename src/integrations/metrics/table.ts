import type { LeaseEvent } from '../../core/events.js'
import type { LossReason } from '../../store.js'

/** The definition of a metric, in base units. Names, labels and types are public API. */
export interface Metric {
  readonly name: string
  readonly type: 'counter' | 'gauge' | 'histogram'
  readonly help: string
  /** The metric's label and all its possible values. */
  readonly label?: { readonly name: string; readonly values: readonly string[] }
  /** The upper bounds of a histogram's buckets. */
  readonly buckets?: readonly number[]
}

// These are records so that the compiler reports a missing reason or outcome.
const REASONS: Record<LossReason, true> = {
  expired: true,
  taken: true,
  missing: true,
  session: true,
  revoked: true,
  'max-hold': true,
  closed: true,
}
const OUTCOMES: Record<(LeaseEvent & { readonly type: 'attempt' })['outcome'], true> = {
  granted: true,
  held: true,
  'not-ready': true,
  unavailable: true,
}

/**
 * The metrics that both the library and the CLI report. Keep the help texts stable: the CLI writes them to its metrics
 * files, and node_exporter expects old and new files to agree on them.
 */
export const METRICS = {
  acquired: {
    name: 'holdfast_lease_acquired_total',
    type: 'counter',
    help: 'Leases acquired.',
  },
  lost: {
    name: 'holdfast_lease_lost_total',
    type: 'counter',
    help: 'Leases lost, by reason.',
    label: { name: 'reason', values: Object.keys(REASONS) },
  },
  attempts: {
    name: 'holdfast_acquire_attempts_total',
    type: 'counter',
    help: 'Requests for a lease, by outcome. A wait is made of several.',
    label: { name: 'outcome', values: Object.keys(OUTCOMES) },
  },
  timeouts: {
    name: 'holdfast_acquire_timeouts_total',
    type: 'counter',
    help: 'Waits for a lease that ended at their time limit, behind other callers.',
  },
  held: {
    name: 'holdfast_leases_held',
    type: 'gauge',
    help: 'Leases held now.',
  },
  // The largest bucket matches the longest default call timeout.
  heartbeat: {
    name: 'holdfast_heartbeat_latency_seconds',
    type: 'histogram',
    help: 'Time from a renewal to its answer, for renewals that succeeded.',
    buckets: [0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1, 2.5, 5],
  },
  // A ratio stays meaningful if leases have different TTLs. Its p99 should stay below 0.1.
  ttlRatio: {
    name: 'holdfast_heartbeat_ttl_ratio',
    type: 'histogram',
    help: 'Latency of successful renewals, as a fraction of the TTL.',
    buckets: [0.001, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5],
  },
  wait: {
    name: 'holdfast_acquire_wait_seconds',
    type: 'histogram',
    help: 'Time that was waited for a lease, for waits that ended with one.',
    buckets: [0.001, 0.01, 0.1, 0.5, 1, 5, 15, 60, 300, 900, 3600, 14400],
  },
  hold: {
    name: 'holdfast_lease_hold_seconds',
    type: 'histogram',
    help: 'Time that a lease was held, to its release or loss.',
    buckets: [0.01, 0.1, 0.5, 1, 5, 15, 60, 300, 900, 3600, 14400, 86400],
  },
} as const satisfies Record<string, Metric>

/** A counter increment or a histogram observation. */
export type Sample =
  | { readonly metric: 'acquired' | 'timeouts' }
  | { readonly metric: 'lost' | 'attempts'; readonly label: string }
  | { readonly metric: 'heartbeat' | 'ttlRatio' | 'wait' | 'hold'; readonly value: number }

/** Converts an event to samples. Each lease contributes one acquisition and one hold time. */
export function samplesOf(event: LeaseEvent): readonly Sample[] {
  switch (event.type) {
    case 'attempt':
      return [{ metric: 'attempts', label: event.outcome }]
    case 'acquired':
      return [{ metric: 'acquired' }, { metric: 'wait', value: event.waitedMs / 1000 }]
    case 'renewed':
      return [
        { metric: 'heartbeat', value: event.latencyMs / 1000 },
        ...(event.ttlMs ? [{ metric: 'ttlRatio', value: event.latencyMs / event.ttlMs } as const] : []),
      ]
    case 'lost':
      return [
        { metric: 'lost', label: event.reason },
        { metric: 'hold', value: event.heldForMs / 1000 },
      ]
    case 'released':
      // A lost lease is also released, but its `lost` event has already recorded the hold time.
      return event.outcome === 'lost' ? [] : [{ metric: 'hold', value: event.heldForMs / 1000 }]
    case 'at-risk':
      return []
  }
}
