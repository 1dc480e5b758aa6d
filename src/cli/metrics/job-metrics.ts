import { JOB_METRICS, jobGaugeValues, SHARED_JOB_GAUGES } from '../../integrations/metrics/job-table.js'
import type { JobHealth } from '../../jobs/history/events.js'
import { type Family, formatSeries } from './textfile.js'

export const jobGauges = (jobs: readonly JobHealth[]): Family[] =>
  SHARED_JOB_GAUGES.map((gauge) => {
    const metric = JOB_METRICS[gauge]
    const values = new Map<string, number>()
    for (const [key, value] of jobGaugeValues(gauge, jobs)) values.set(formatSeries(metric.name, { key }), value)
    return { metric, values }
  })

/** The gauges of jobs that were just read from the store. */
export function storedJobGauges(health: readonly JobHealth[]): Family[] {
  const metric = JOB_METRICS.failed
  const values = new Map(health.map(({ key, hasFailed }) => [formatSeries(metric.name, { key }), Number(hasFailed)]))
  return [...jobGauges(health), { metric, values }]
}
