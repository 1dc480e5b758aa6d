/** A worker of `node:cluster` that runs the application for a minute at each order of the primary. */
import { AggregatorRegistry, register } from 'prom-client'
import { prometheus } from '../../../src/integrations/metrics/index.js'
import { type Incident, keyLabel, startApplication } from './incidents-application.js'

// The constructor makes this worker answer `clusterMetrics()`.
new AggregatorRegistry()

let runMinute: ReturnType<typeof startApplication>
process.on('message', async ({ type, incident }: { type: string; incident?: Incident }) => {
  if (type === 'start') {
    register.clear()
    runMinute = startApplication((leases) => prometheus(leases, register, { keyLabel }))
  } else if (type === 'minute') {
    await runMinute(incident)
    process.send?.('done')
  }
})
process.send?.('ready')
