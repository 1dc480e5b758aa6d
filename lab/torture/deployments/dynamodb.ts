/** One dynalite process, with its data on disk. */
import { faketimeClock } from '../servers/clock.js'
import { DynamodbServer } from '../servers/dynamodb.js'
import { freePort } from '../servers/ports.js'
import { remove } from '../servers/process.js'
import { delay } from '../time.js'
import { clockStep, type Deployment, NO_FAKETIME, ONE_SERVER, type ServerFault } from './deployment.js'

/** The resolution of the `Date` header plus the default `max-clock-skew`. */
const MARGIN_MS = 2_000

export async function launchDynamodb(ttlMs: number, clockFor = faketimeClock): Promise<Deployment> {
  const server = new DynamodbServer(await freePort())
  server.isolateEnvironment()
  server.clock = clockFor(process.execPath)
  await server.start()
  const restart =
    (empty: boolean): ServerFault['inject'] =>
    async (_key, _random, downMs = 0) => {
      await server.kill()
      await delay(downMs)
      if (empty) remove(server.data)
      await server.start()
      return undefined
    }
  return {
    urls: [server.url()],
    ttlMs,
    sessionMs: ttlMs + MARGIN_MS + 1_000,
    faults: {
      restart: { inject: restart(false) },
      'restart-empty': { waives: ['exclusion', 'fences', 'once'], inject: restart(true) },
      failover: ONE_SERVER,
      'clock-step': server.clock
        ? clockStep(ttlMs + MARGIN_MS, async () => (ms) => server.clock?.step(ms))
        : NO_FAKETIME,
      'minority-down': ONE_SERVER,
      'open-transaction': 'DynamoDB has no transactions that stay open',
      'read-only': 'DynamoDB has no read-only replicas',
    },
    end: () => server.end(),
  }
}
