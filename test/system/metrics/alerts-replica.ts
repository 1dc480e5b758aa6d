/** An application that serves its metrics under a steady load of locks. Each of its jobs fails in another way. */
import assert from 'node:assert/strict'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { setTimeout as sleep } from 'node:timers/promises'
import { Registry } from 'prom-client'
import { connect } from '../../../src/connect/index.js'
import { prometheus } from '../../../src/integrations/metrics/index.js'
import { schedule } from '../../../src/jobs/schedule/index.js'

const [url, cron] = process.argv.slice(2)
const leases = await connect(url)
const registry = new Registry()
prometheus(leases, registry)

const options = { cron, timeZone: 'UTC', retries: 1, onError() {} }
const hang = () => new Promise(() => {})
schedule(leases, 'flaky', options, (_lease, { attempt }) => (attempt === 1 ? assert.fail() : sleep(3_000)))
schedule(leases, 'interrupted', options, (_lease, { attempt }) => (attempt === 1 ? hang() : sleep(3_000)))
schedule(leases, 'broken', options, () => assert.fail())
// The shutdown uses up no retry, so the first attempt fails to make the one that crashes the last.
schedule(leases, 'crashed', options, (_lease, { attempt }) => (attempt === 1 ? assert.fail() : hang()))

const server = createServer(async (_request, response) =>
  response.setHeader('content-type', registry.contentType).end(await registry.metrics()),
)
server.listen(0, '127.0.0.1', () => console.log(`serving 127.0.0.1:${(server.address() as AddressInfo).port}.`))
process.once('SIGTERM', () => leases.close().finally(() => process.exit()))

for (; ; await sleep(200)) await leases.run(`customer ${process.pid}`, () => {}).catch(() => {})
