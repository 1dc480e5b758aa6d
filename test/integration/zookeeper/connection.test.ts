/** TLS, retries, timeouts and process exit. */
import assert from 'node:assert/strict'
import { after, describe, test } from 'node:test'
import { setImmediate, setTimeout as sleep } from 'node:timers/promises'
import { getData } from '../../../src/stores/zookeeper/client/messages.js'
import { zookeeperStore } from '../../../src/stores/zookeeper.js'
import type { TcpProxy } from '../../../src/verification/faults/index.js'
import {
  assertChecksHostName,
  assertExitsAfter,
  blockEventLoop,
  NETWORK_FAULTS,
} from '../../support/checks/connection-checks.js'
import { relay } from '../../support/network/relay.js'
import { zookeeperServer } from '../../support/servers/zookeeper.js'
import { until } from '../../support/waiting/until.js'
import { rawClient } from '../../support/zookeeper/raw.js'

const server = await zookeeperServer({ settings: ['maxSessionTimeout=60000'] })
after(() => server.end())

test('TLS sends SNI and rejects a certificate for another name', (t) =>
  assertChecksHostName(t, (servers, tls) => zookeeperStore({ servers, tls })))

test('a blocked event loop times out neither a handshake nor a request', async (t) => {
  // The first check of this connection is due after 2.5 s, during the block.
  const connected = await rawClient(server, undefined, { timeoutMs: 30_000 })
  t.after(() => connected.close())
  connected.client.lowerStallThreshold(500)
  await setImmediate()
  const request = connected.send(getData('/zookeeper'))
  const connecting = rawClient(server).then((client) => client.close())
  // The request is written two ticks later.
  process.nextTick(() => process.nextTick(() => blockEventLoop(3_200)))
  const results = await Promise.allSettled([request, connecting])
  assert.deepEqual(
    results.flatMap((result) => (result.status === 'rejected' ? [result.reason.message] : [])),
    [],
  )
})

describe('ZooKeeper connections', { concurrency: true }, () => {
  for (const [name, fault] of Object.entries(NETWORK_FAULTS))
    test(`a finished program exits after ${name}`, (t) => assertExitsAfter(t, 'zookeeper', server.port, fault))

  for (const [name, outageMs, handshakes] of [
    ['is resumed', 0, 1],
    ['expires', 6_000, 2],
  ] as const) {
    test(`an idle program exits after its session ${name}`, (t) => {
      const outage = async (proxy: TcpProxy) => {
        proxy.refuse()
        proxy.cut()
        await sleep(outageMs)
        const accepted = () => proxy.counts.connections - proxy.counts.refused
        const before = accepted()
        proxy.heal()
        await until('the client reconnects', async () => accepted() >= before + handshakes)
      }
      return assertExitsAfter(t, 'zookeeper', server.port, outage, 'idle')
    })
  }

  test('reconnecting backs off if every connection is dropped after its handshake', async (t) => {
    const connectedAt: number[] = []
    const flapping = await relay(server.port, (piece, client) => {
      if (client.writableEnded) return
      connectedAt.push(performance.now())
      client.end(piece)
    })
    t.after(() => flapping.close())
    const raw = await rawClient(server, undefined, { servers: [{ host: '127.0.0.1', port: flapping.port }] })
    t.after(() => raw.close())
    await until('three consecutive pauses have reached the maximum backoff', async () => {
      const pauses = connectedAt.slice(1).map((time, i) => time - (connectedAt[i] as number))
      return pauses.length >= 3 && pauses.slice(-3).every((ms) => ms >= 500)
    })
  })
})
