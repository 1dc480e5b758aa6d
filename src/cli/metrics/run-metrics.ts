import type { LeaseEvent } from '../../core/events.js'
import { METRICS, type Metric, samplesOf } from '../../integrations/metrics/table.js'
import type { Clock } from '../../runtime/environment.js'
import { Counters } from './counters.js'
import { type Family, formatSeries, type Labels, type Values } from './textfile.js'

export const OUTCOMES = [
  'completed',
  'failed',
  'not-started',
  'lost',
  'held',
  'not-ready',
  'unavailable',
  'unsafe',
  'interrupted',
  'fault',
] as const
/** The outcomes of `--json-log`, except that a non-zero exit of the command is `failed` instead of `completed`. */
export type RunOutcome = (typeof OUTCOMES)[number]

const gauge = (name: string, help: string) => ({ name, help, type: 'gauge' }) as const satisfies Metric
const outcome = { name: 'outcome', values: OUTCOMES }

/**
 * Metrics specific to `holdfast run`. Keep the help texts stable: they are written to the files, and the collector
 * expects all files to agree on them.
 */
export const RUN_METRICS = {
  runs: { name: 'holdfast_runs_total', type: 'counter', help: 'Runs that have ended, by outcome.', label: outcome },
  outcome: {
    ...gauge('holdfast_last_run_outcome', '1 for the outcome of the last run, 0 for others.'),
    label: outcome,
  },
  exitCode: gauge('holdfast_last_run_exit_code', 'Exit code of the last run.'),
  acquired: gauge('holdfast_last_run_acquired', '1 if the last run got the lease, else 0.'),
  start: gauge('holdfast_last_run_start_timestamp_seconds', 'When the last run began.'),
  end: gauge('holdfast_last_run_end_timestamp_seconds', 'When the last run ended.'),
  success: gauge('holdfast_last_success_timestamp_seconds', 'When a run last completed; 0 when none is known.'),
  wait: gauge('holdfast_last_run_wait_seconds', 'Time that the last run waited for the lease, in vain or not.'),
  hold: gauge('holdfast_last_run_hold_seconds', 'Time that the last run held the lease.'),
  heartbeat: gauge('holdfast_last_run_heartbeat_latency_seconds', 'Slowest renewal of the last run that had one.'),
} as const satisfies Record<string, Metric>

/** Whether a line of a metrics file is a sample or a description of a metric that `holdfast run` writes. */
export function isOwnLine(line: string): boolean {
  const found = /^(?:# (?:HELP|TYPE) )?(\w+)/.exec(line)?.[1]
  const family = found?.replace(/_(?:bucket|count|sum)$/, '')
  return [...Object.values(RUN_METRICS), ...Object.values(METRICS)].some(({ name }) => name === family)
}

/** Collects the metrics of one run. */
export class RunMetrics {
  readonly #labels: Labels
  readonly #clock: Clock
  readonly #counters: Counters
  readonly #startedAt: number
  readonly #start: number
  #acquired = false
  #waitSeconds: number | undefined
  #holdSeconds = 0
  #slowest: number | undefined

  constructor(labels: Labels, clock: Clock) {
    this.#labels = labels
    this.#clock = clock
    this.#counters = new Counters(labels)
    this.#startedAt = clock.now()
    this.#start = clock.wall() / 1000
  }

  countTimeout(): void {
    this.#counters.add({ metric: 'timeouts' })
  }

  observe(event: LeaseEvent): void {
    for (const sample of samplesOf(event)) {
      this.#counters.add(sample)
      if (sample.metric === 'acquired') this.#acquired = true
      if (sample.metric === 'wait') this.#waitSeconds = sample.value
      if (sample.metric === 'hold') this.#holdSeconds = sample.value
      if (sample.metric === 'heartbeat') this.#slowest = Math.max(this.#slowest ?? 0, sample.value)
    }
  }

  /** Returns the metric families to write, given the values already in the file. */
  families(outcome: RunOutcome, exitCode: number, previous: Values): Family[] {
    const { runs, success, ...last } = RUN_METRICS
    const end = this.#clock.wall() / 1000
    const waited = (this.#clock.now() - this.#startedAt) / 1000
    this.#counters.count(runs, outcome)
    const one = (metric: Metric, value: number): Family => ({
      metric,
      values: new Map([[this.#series(metric), value]]),
    })
    const { held: _, ...counted } = METRICS
    return [
      this.#counters.family(runs, previous),
      one(success, outcome === 'completed' ? end : (previous.get(this.#series(success)) ?? 0)),
      { metric: last.outcome, values: this.#outcomes(outcome) },
      one(last.exitCode, exitCode),
      one(last.acquired, Number(this.#acquired)),
      one(last.start, this.#start),
      one(last.end, end),
      one(last.wait, this.#waitSeconds ?? waited),
      one(last.hold, this.#holdSeconds),
      // A short run may end before its first renewal.
      ...(this.#slowest === undefined ? [] : [one(last.heartbeat, this.#slowest)]),
      ...Object.values(counted).map((metric) => this.#counters.family(metric, previous)),
    ]
  }

  #outcomes(outcome: RunOutcome): Values {
    const { name } = RUN_METRICS.outcome
    return new Map(
      OUTCOMES.map((each) => [formatSeries(name, { ...this.#labels, outcome: each }), Number(each === outcome)]),
    )
  }

  #series({ name }: Metric): string {
    return formatSeries(name, this.#labels)
  }
}
