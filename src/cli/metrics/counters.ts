import { METRICS, type Metric, type Sample } from '../../integrations/metrics/table.js'
import { type Family, formatSeries, type Labels, type Values } from './textfile.js'

/** Accumulates counters and histograms, and adds them to the values from previous runs. */
export class Counters {
  readonly #labels: Labels
  readonly #added = new Map<string, number>()
  /** The names of each metric's series. Formatting them again would take most of the time of a scrape. */
  readonly #names = new Map<Metric, readonly string[]>()

  constructor(labels: Labels) {
    this.#labels = labels
  }

  add(sample: Sample): void {
    const metric = METRICS[sample.metric]
    if ('value' in sample) this.measure(metric, sample.value)
    else this.count(metric, 'label' in sample ? sample.label : undefined)
  }

  count(metric: Metric, label?: string, count = 1): void {
    this.#add(this.#series(metric, label), count)
  }

  measure(metric: Metric, value: number): void {
    const { buckets, sum, count } = this.#histogram(metric)
    for (const [bound, series] of buckets) if (value <= bound) this.#add(series, 1)
    this.#add(sum, value)
    this.#add(count, 1)
  }

  /** Returns all series of the metric, including zeros: `rate()` misses the first event if a counter appears at 1. */
  family(metric: Metric, previous: Values): Family {
    const names = this.#names.getOrInsertComputed(metric, () => this.#allSeries(metric))
    const old = metric.type === 'histogram' && !isCompleteHistogram(names, previous) ? new Map() : previous
    return { metric, values: new Map(names.map((name) => [name, amount(old, name) + amount(this.#added, name)])) }
  }

  #add(series: string, value: number): void {
    this.#added.set(series, amount(this.#added, series) + value)
  }

  #series({ name, label }: Metric, value?: string): string {
    return formatSeries(name, { ...this.#labels, ...(label && value !== undefined && { [label.name]: value }) })
  }

  /** The series of a histogram are its buckets, its sum and its count, in that order. */
  #allSeries(metric: Metric): string[] {
    if (metric.type !== 'histogram') {
      return metric.label ? metric.label.values.map((value) => this.#series(metric, value)) : [this.#series(metric)]
    }
    const { buckets, sum, count } = this.#histogram(metric)
    return [...buckets.map(([, series]) => series), sum, count]
  }

  #histogram({ name, buckets = [] }: Metric) {
    const bounds = [...buckets, Number.POSITIVE_INFINITY]
    const le = (bound: number) => (bound === Number.POSITIVE_INFINITY ? '+Inf' : String(bound))
    return {
      buckets: bounds.map(
        (bound) => [bound, formatSeries(`${name}_bucket`, { ...this.#labels, le: le(bound) })] as const,
      ),
      sum: formatSeries(`${name}_sum`, this.#labels),
      count: formatSeries(`${name}_count`, this.#labels),
    }
  }
}

/** Whether a stored histogram is complete and consistent. Another version may have written different buckets. */
function isCompleteHistogram(names: readonly string[], values: Values): boolean {
  const counts = names.toSpliced(-2, 1).map((series) => values.get(series))
  const grows = counts.every((each, index) => each !== undefined && each >= (counts[index - 1] ?? 0))
  return grows && counts.at(-1) === counts.at(-2) && values.has(names.at(-2) as string)
}

/** Returns the value of a series, or 0 if it is missing or negative. */
const amount = (values: Values, series: string): number => Math.max(values.get(series) ?? 0, 0)
