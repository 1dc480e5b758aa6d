/** Work gets done despite a frozen process, distance, and servers that are gone for good. */
import assert from 'node:assert/strict'
import { after, test } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import { createLeases, systemEnvironment } from '../../../src/index.js'
import { deleteNode } from '../../../src/stores/zookeeper/client/messages.js'
import { hashOwner, keyPath, recordPath } from '../../../src/stores/zookeeper/keys.js'
import { zookeeperStore } from '../../../src/stores/zookeeper.js'
import { type TcpProxy, tcpProxy } from '../../../src/verification/faults/index.js'
import {
  checkDistantLoad,
  checkSilentAddress,
  checkSimultaneousCallers,
  checkThaw,
  checkUnsentAcquire,
  inListedOrder,
  type OpenStore,
} from '../../support/checks/liveness-checks.js'
import { plainClaim } from '../../support/core/claims.js'
import { zookeeperServer } from '../../support/servers/zookeeper.js'
import { until } from '../../support/waiting/until.js'
import { rawClient } from '../../support/zookeeper/raw.js'

const server = await zookeeperServer({ tickMs: 2_000 })
const proxies: TcpProxy[] = []
after(() => Promise.all([server.end(), ...proxies.map((proxy) => proxy.close())]))

async function newProxy(): Promise<TcpProxy> {
  const proxy = await tcpProxy({ port: server.port })
  proxies.push(proxy)
  return proxy
}

const through =
  (...links: readonly { readonly port: number }[]): OpenStore =>
  (environment) =>
    zookeeperStore({ servers: links.map(({ port }) => `127.0.0.1:${port}`).join(','), environment })

test('the first call after a freeze succeeds', async (t) => {
  const proxy = await newProxy()
  await checkThaw(t, [proxy], through(proxy))
})

test('a request whose caller has given up is not sent', async (t) => {
  const proxy = await newProxy()
  await checkUnsentAcquire(t, proxy, through(proxy))
})

test('keeps up with steady load from a distance', async (t) => {
  const proxy = await newProxy()
  await checkDistantLoad(t, proxy, through(proxy))
})

test('a new process gets past a first server that is down or silent', async () => {
  const first = await newProxy()
  await checkSilentAddress(first, through(first, server))
})

test('a session that loses its connection gets past a silent server within one call', async (t) => {
  const [first, silent] = [await newProxy(), await newProxy()]
  const leases = createLeases(await through(first, silent, server)(inListedOrder(systemEnvironment())))
  t.after(() => leases.close())
  silent.hole()
  const lease = await leases.acquire('moved')
  first.refuse()
  first.cut()
  assert.equal((await leases.tryRun('next', () => {})).ran, true)
  assert.equal(await lease.release(), 'released')
})

test('one of several simultaneous callers gets a free key', (t) => checkSimultaneousCallers(t, through(server)))

test('a queue entry does not expire while a distant client is still creating it', async (t) => {
  const proxy = await newProxy()
  const store = zookeeperStore({ servers: `127.0.0.1:${proxy.port}/new/chroot` })
  t.after(() => store.close())
  proxy.delay(60)
  const outcome = await store.acquire(plainClaim('distant', { ttlMs: 1_000 }), { signal: new AbortController().signal })
  assert.equal(outcome.kind, 'granted')
})

test('writing a record does not wait for pruning, which close() lets finish', async (t) => {
  const proxy = await newProxy()
  const open = (port: number) =>
    createLeases(zookeeperStore({ servers: `127.0.0.1:${port}/pruned` }), { callTimeoutMs: 5_000 })
  const [near, distant, admin] = [open(server.port), open(proxy.port), await rawClient(server)]
  t.after(() => admin.close())
  // Pruning examines two random records, so there must be no others.
  await near.once('job', { slot: 'first', history: false }, () => {})
  await near.once('old', { slot: 'first', retainMs: 100, history: false }, () => {})
  await near.close()
  await sleep(200)
  const oldRecords = () => admin.children(recordPath('/pruned/holdfast', { namespace: 'default', name: 'old' }))
  proxy.delay(50)
  const result = await distant.once('job', { slot: 'second', history: false }, async () => (await oldRecords()).length)
  assert.deepEqual(result, { ran: true, value: 1 })
  await distant.close()
  assert.deepEqual(await oldRecords(), [])
})

test('a waiter whose znode has vanished is not told that a free key is held', async (t) => {
  const store = await through(server)(systemEnvironment())
  const admin = await rawClient(server)
  t.after(() => Promise.all([store.close(), admin.close()]))
  const call = { signal: new AbortController().signal }
  const key = { namespace: 'default', name: 'vanished' }
  const claim = plainClaim('vanishing', { key, ttlMs: 10_000, queue: true })
  await store.acquire(claim, call)
  const parentPath = keyPath('/holdfast', key)
  const name = (await admin.children(parentPath)).find((each) => each.startsWith(hashOwner(claim.owner)))
  await admin.send(deleteNode(`${parentPath}/${name}`))
  await until('the key is free', async () => (await store.inspect(key, call)) === null)
  await assert.rejects(store.acquire(claim, call), { effect: 'unknown', message: /expired or was deleted/ })
  assert.equal((await store.acquire(claim, call)).kind, 'granted')
})
