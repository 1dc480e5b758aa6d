/** A service that handles events with `once()` and `retry: true`, 60 ms from a store that is down for 3 s. */
import assert from 'node:assert/strict'
import { describe, test } from 'node:test'
import { setTimeout as delay } from 'node:timers/promises'
import { connect } from '../../../src/connect/index.js'
import { tcpProxy } from '../../../src/verification/faults/index.js'
import { etcdCluster } from '../../support/servers/etcd.js'
import { until } from '../../support/waiting/until.js'
import { SERVERS } from './job-servers.js'

const EVENT = { slot: 'handled', retry: true, history: false }
const EVENT_GAP_MS = 50
const OUTAGE_MS = 3_000

async function cutOff(_server, proxy) {
  proxy.refuse()
  proxy.cut()
  await delay(OUTAGE_MS)
  proxy.heal()
}

async function restart(server) {
  await server.stopNow()
  await delay(OUTAGE_MS)
  await server.start()
}

async function etcd() {
  const server = await etcdCluster()
  return { server, url: `etcd://127.0.0.1:${server.port}` }
}

const STORES = {
  Redis: [SERVERS.redis, cutOff],
  'the PostgreSQL table': [SERVERS['postgres table'], restart],
  etcd: [etcd, cutOff],
}

describe('work that has finished under a valid lease is not repeated', { concurrency: true }, () => {
  for (const [name, [start, outage]] of Object.entries(STORES))
    test(name, async (t) => {
      const { server, url } = await start()
      const proxy = await tcpProxy({ port: server.port, latencyMs: 60 })
      const leases = await connect(Object.assign(new URL(url), { port: proxy.port }).href, { onWarning() {} })
      t.after(async () => {
        await leases.close().catch(() => {})
        await proxy.close()
        await server.end()
      })
      await leases.run('ready', () => {})

      const finished: number[] = []
      let isDown = false
      let finishedInOutage = 0
      const handle = (event: number) =>
        leases.once(`event ${event}`, EVENT, async (lease) => {
          await delay(500)
          if (!lease.held) return
          finished.push(event)
          if (isDown) finishedInOutage++
        })
      /** Like a queue, delivers the event until the service confirms it. */
      const deliver = async (event: number) => {
        for (const giveUpAt = performance.now() + 60_000; performance.now() < giveUpAt; await delay(500)) {
          const result = await handle(event).catch(() => null)
          if (result?.ran || result?.reason === 'done') return
        }
      }
      const deliveries = []
      const producer = setInterval(() => deliveries.push(deliver(deliveries.length)), EVENT_GAP_MS)
      try {
        await until('the service is under way', async () => finished.length >= 20)
        isDown = true
        await outage(server, proxy)
        isDown = false
        await delay(1_000)
      } finally {
        clearInterval(producer)
      }
      await Promise.all(deliveries)
      await Promise.all([...deliveries.keys()].map(deliver))

      assert.ok(finishedInOutage > 0, 'no work ended during the outage')
      assert.deepEqual(
        finished.toSorted((a, b) => a - b),
        [...deliveries.keys()],
      )
    })
})
