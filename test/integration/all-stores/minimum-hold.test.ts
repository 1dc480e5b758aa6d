/** The first key of a group outlasts its holder for the whole minimum hold, at a round trip of 60 ms. */
import assert from 'node:assert/strict'
import { describe, test } from 'node:test'
import { setTimeout } from 'node:timers/promises'
import { connect } from '../../../src/connect/index.js'
import { tcpProxy } from '../../../src/verification/faults/index.js'
import { portOf, withPort } from '../../support/servers/loopback-url.js'
import { until } from '../../support/waiting/until.js'
import { SERVERS } from './network-stores.js'

const minHoldMs = 9_000

async function check(t, namespace: string, urls: string[]): Promise<void> {
  const proxies = await Promise.all(urls.map((url) => tcpProxy({ port: portOf(url), latencyMs: 60 })))
  const distant = urls.map((url, index) => withPort(url, proxies[index].port))
  const holder = await connect(distant, { namespace, ttlMs: 6_000, waitForStore: true })
  t.after(() => holder.close().catch(() => {}))
  await using rival = await connect(urls, { namespace, ttlMs: 30_000 })
  const last = await rival.acquire('b')
  const group = holder.acquireAll(['a', 'b'], { minHoldMs })
  await until('the first key is held', async () => holder.heldKeys().includes('a'), 30_000)
  await setTimeout(2_000)
  const freedAt = performance.now()
  await last.release()
  await group.finally(() => Promise.all(proxies.map((proxy) => proxy.close())))
  const keptMs = await rival.run('a', { waitMs: 30_000 }, () => performance.now() - freedAt)
  assert.ok(keptMs >= minHoldMs - 100, `the key was kept for ${keptMs} ms`)
}

describe('a holder that is cut off', { concurrency: true }, () => {
  for (const [server, names] of Object.entries({
    redis: ['redis', 'quorum'],
    postgres: ['postgres table'],
    mysql: ['mysql table'],
    etcd: ['etcd'],
  }))
    test(server, { concurrency: true }, async (t) => {
      const { servers, stores } = await SERVERS[server]()
      t.after(() => Promise.all(servers.map((each) => each.end())))
      await Promise.all(names.map((name) => t.test(name, (t) => check(t, name, stores[name]))))
    })
})
