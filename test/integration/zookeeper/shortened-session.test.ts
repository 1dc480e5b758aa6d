/** A session that is resumed with a lower timeout, as by a server with a lower `maxSessionTimeout`. */
import assert from 'node:assert/strict'
import { after, describe, type TestContext, test } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import { createLeases } from '../../../src/index.js'
import { zookeeperStore } from '../../../src/stores/zookeeper.js'
import { relay } from '../../support/network/relay.js'
import { zookeeperServer } from '../../support/servers/zookeeper.js'
import { until } from '../../support/waiting/until.js'

const server = await zookeeperServer({ settings: ['maxSessionTimeout=60000'] })
after(() => server.end())

const LOWER_MS = 8_000
/** A handshake has its length, the protocol's version and the last transaction before the timeout. */
const TIMEOUT_OFFSET = 16

/** The relay lowers the timeout in the request, which has the same effect as a limit on the server. */
async function setUp(t: TestContext) {
  const network = { isLowering: false, isCut: false, cutsAfterHandshake: false, lowered: 0 }
  const greeted = new WeakSet<object>()
  const proxy = await relay(
    server.port,
    (chunk, client) => {
      if (network.isCut) return
      client.write(chunk)
      if (network.isLowering && !greeted.has(client)) network.lowered++
      network.isCut = network.cutsAfterHandshake && !greeted.has(client)
      greeted.add(client)
    },
    (chunk, upstream) => {
      if (network.isLowering && !greeted.has(upstream)) chunk.writeInt32BE(LOWER_MS, TIMEOUT_OFFSET)
      greeted.add(upstream)
      if (!network.isCut) upstream.write(chunk)
    },
  )
  const open = (port: number) => {
    const store = zookeeperStore({ servers: `127.0.0.1:${port}`, sessionTimeoutMs: 60_000 })
    return createLeases(store, { ttlMs: 40_000, onWarning() {} })
  }
  const [holder, rival] = [open(proxy.port), open(server.port)]
  t.after(async () => {
    Object.assign(network, { isCut: false, cutsAfterHandshake: false })
    proxy.cut()
    await Promise.allSettled([holder.close(), rival.close()])
    proxy.close()
  })
  await holder.run(`${t.name} warm-up`, () => {})
  const lower = () => {
    network.isLowering = true
    proxy.cut()
    return until('the session is resumed', async () => network.lowered > 0)
  }
  return { network, holder, rival, lower }
}

describe('a shortened ZooKeeper session', { concurrency: true }, () => {
  test('ends an earlier lease before a rival starts, although the holder is cut off at once', async (t) => {
    const { network, holder, rival, lower } = await setUp(t)
    const lease = await holder.acquire('earlier')
    network.cutsAfterHandshake = true
    await lower()
    await rival.run('earlier', { waitMs: 60_000 }, () => assert.equal(lease.held, false))
    Object.assign(network, { isCut: false, cutsAfterHandshake: false })
    await lease.release().catch(() => {})
  })

  test('ends a later lease before a rival starts', async (t) => {
    const { network, holder, rival, lower } = await setUp(t)
    await lower()
    const lease = await holder.acquire('later')
    network.isCut = true
    await rival.run('later', { waitMs: 60_000 }, () => assert.equal(lease.held, false))
  })

  test('goes on granting and renewing leases, and frees the key of a lost one', async (t) => {
    const { holder, rival, lower } = await setUp(t)
    const lost = await holder.acquire('lost')
    await lower()
    await until('the holder is told', async () => !lost.held)
    await lost.release()
    await rival.run('lost', { waitMs: 20_000 }, () => {})
    await using lease = await holder.acquire('renewed')
    await sleep(LOWER_MS + 1_000)
    assert.equal(lease.held, true)
  })
})
