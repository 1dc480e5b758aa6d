import type { Metric } from '../../integrations/metrics/table.js'
import { type Family, formatSeries } from './textfile.js'

export const RELOAD_METRIC: Metric = {
  name: 'holdfast_crontab_last_reload_successful',
  type: 'gauge',
  help: 'Whether the crontab was accepted when it was last read.',
}

export interface ReloadState {
  readonly path: string
  readonly isRefused: boolean
}

export const reloadGauge = ({ path, isRefused }: ReloadState): Family => ({
  metric: RELOAD_METRIC,
  values: new Map([[formatSeries(RELOAD_METRIC.name, { file: path }), Number(!isRefused)]]),
})
