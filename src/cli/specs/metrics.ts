import type { OptionSpec } from './spec.js'

export const METRICS_LISTEN: OptionSpec = {
  name: 'metrics-listen',
  value: 'ADDRESS',
  help: 'serve Prometheus metrics at /metrics on PORT (of 127.0.0.1) or HOST:PORT',
}
