/** What a key for every order leaves in the tree, on a server that removes no containers itself. */
import assert from 'node:assert/strict'
import { after, describe, type TestContext, test } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import { createLeases } from '../../../src/index.js'
import { Client } from '../../../src/stores/zookeeper/client/client.js'
import {
  createContainer,
  createPersistent,
  multi,
  type Request,
} from '../../../src/stores/zookeeper/client/messages.js'
import { zookeeperStore } from '../../../src/stores/zookeeper.js'
import { tcpProxy } from '../../../src/verification/faults/index.js'
import { zookeeperServer } from '../../support/servers/zookeeper.js'
import { until } from '../../support/waiting/until.js'
import { rawClient } from '../../support/zookeeper/raw.js'

const properties = { 'znode.container.checkIntervalMs': '3600000' }
const server = await zookeeperServer({ properties, settings: ['maxSessionTimeout=60000'] })
const admin = await rawClient(server)
after(() => admin.close().then(() => server.end()))

function open(t: TestContext, chroot: string, port = server.port) {
  const store = zookeeperStore({ servers: `127.0.0.1:${port}/${chroot}`, sessionTimeoutMs: 60_000 })
  const leases = createLeases(store, { ttlMs: 60_000, callTimeoutMs: 15_000 })
  t.after(() => leases.close())
  return leases
}
const keysIn = (chroot: string) => admin.children(`/${chroot}/holdfast/default`)
const times = <T>(length: number, start: (n: number) => Promise<T>) =>
  Promise.all(Array.from({ length }, (_, n) => start(n)))

describe('containers of keys', { concurrency: true }, () => {
  test('a client 60 ms away deletes those of released keys, and leaves one that is in use', async (t) => {
    const proxy = await tcpProxy({ port: server.port })
    const [distant, near] = [open(t, 'orders', proxy.port), open(t, 'orders')]
    t.after(() => proxy.close())
    proxy.delay(30)
    await distant.run('shared', () => {})
    const held = await near.acquire('shared')
    await times(100, (n) => distant.run(`order:${n}`, () => {}))
    await until('the containers are deleted', async () => (await keysIn('orders')).join() === 'shared')
    assert.equal(await held.release(), 'released')
  })

  test('that of a key which comes back is not deleted so soon again', async (t) => {
    const leases = open(t, 'periodic')
    const fence = await leases.run('job', (lease) => lease.fence)
    await until('the container is deleted', async () => (await keysIn('periodic')).length === 0)
    await leases.run('job', (lease) => assert.ok(lease.fence > fence))
    await leases.run('later', () => {})
    await until('the later one is deleted', async () => !(await keysIn('periodic')).includes('later'))
    assert.deepEqual(await keysIn('periodic'), ['job'])
  })

  test('close() deletes those that a burst has left', async (t) => {
    const leases = open(t, 'burst')
    const all = await times(70, (n) => leases.acquire(`order:${n}`))
    await Promise.all(all.map((lease) => lease.release()))
    await leases.close()
    assert.deepEqual(await keysIn('burst'), [])
  })
})

test('pruning deletes expired records with their containers, and lists a bucket once for many writes', async (t) => {
  const leases = open(t, 'records')
  await leases.run('writer', () => {})
  const root = '/records/holdfast/@records:default'
  await admin.send(createContainer(root, 'anyone'))
  const operations: Request<unknown>[] = [createContainer(`${root}/zz`, 'anyone')]
  for (let n = 0; n < 60; n++)
    operations.push(
      createContainer(`${root}/zz/${n}`, 'anyone'),
      createPersistent(`${root}/zz/${n}/1`, Buffer.from(`${n === 0 ? 3e11 : 1} done`), 'anyone'),
    )
  await admin.send(multi([{ operations, decode: () => {} }]))
  await sleep(5)

  const { mock } = t.mock.method(Client.prototype, 'send')
  let writes = 0
  await until('only the retained record is left', async () => {
    await leases.once('writer', { slot: `${writes++}`, history: false }, () => {})
    return (await admin.children(`${root}/zz`)).join() === '0'
  })
  const listings = mock.calls.filter(
    (call) => call.this !== admin.client && call.arguments[0].body.includes(`${root}/zz\0`),
  )
  assert.ok(writes >= 10 && listings.length <= writes / 2, `${listings.length} listings for ${writes} writes`)
  assert.deepEqual(await admin.children(`${root}/zz/0`), ['1'])
})
