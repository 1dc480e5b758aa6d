/** Fenced reads and the revocation of writers on every network store, at a round trip of 60 ms. */
import assert from 'node:assert/strict'
import { describe, test } from 'node:test'
import { connect } from '../../../src/connect/index.js'
import { slotKeys } from '../../../src/patterns/shared-keys.js'
import { tcpProxy } from '../../../src/verification/faults/index.js'
import { checkReadWrite } from '../../support/checks/shared-lease-checks.js'
import { sampledStores } from '../../support/host/sample.js'
import { portOf, withPort } from '../../support/servers/loopback-url.js'
import { until } from '../../support/waiting/until.js'
import { SERVERS } from './network-stores.js'

const FENCED = { fencedReads: true }
const WAIT = { waitMs: 20_000 }

async function checkFencedReads(clients): Promise<void> {
  const locks = clients.map((leases) => leases.readWrite('tried', FENCED))
  const tryAll = async ({ read }) => {
    for (let round = 0; round < 3; round++) assert.ok((await read.tryRun(() => {})).ran, 'a reader was refused')
  }
  await Promise.all(locks.map(tryAll))
  await locks[0].write.run(WAIT, async () => assert.equal(await locks[1].read.tryAcquire(), null))
  await checkReadWrite(clients, true)
}

/** Without a heartbeat, the writer does not learn of its loss and keeps what the revocation leaves. */
async function checkRevocation(name: string, holder, admin): Promise<void> {
  const writer = await holder.readWrite('dead').write.acquire({ heartbeat: false })
  assert.equal((await admin.revoke('dead', { force: true })).kind, 'freed')
  const isFree = async () => !(await Promise.all(slotKeys('dead').map((slot) => admin.inspect(slot)))).some(Boolean)
  await until('the slots are free', isFree, 10_000)
  await writer.release()

  // MySQL can free a lock only by ending a connection, and a waiting writer has several.
  if (name === 'mysql') return
  const lock = holder.readWrite('awaited')
  await using reader = await admin.readWrite('awaited').read.acquire()
  const stop = new AbortController()
  const pending = lock.write.acquire({ signal: stop.signal }).catch(() => {})
  const slots = () => Promise.all(slotKeys('awaited').map((slot) => admin.inspect(slot)))
  await until('the writer waits for the reader', async () => (await slots()).every(Boolean), 30_000)
  await admin.revoke('awaited', { force: true })
  await reader.renew()
  stop.abort()
  await pending
}

async function check(t, name: string, urls: string[]): Promise<void> {
  const proxies = await Promise.all(urls.map((url) => tcpProxy({ port: portOf(url) })))
  for (const proxy of proxies) proxy.delay(30)
  const farUrls = urls.map((url, n) => withPort(url, proxies[n].port))
  const options = {
    namespace: name,
    ttlMs: name === 'zookeeper' ? 10_000 : 30_000,
    callTimeoutMs: name === 'zookeeper' ? 5_000 : 10_000,
    onWarning() {},
    ...(urls.length > 1 && { quorum: { memberTimeoutMs: 5_000 } }),
  }
  const open = (list: string[], more = {}) => connect(list.length > 1 ? list : list[0], { ...options, ...more })
  const clients = [await open(urls), await open(farUrls), await open(farUrls, { heartbeat: 'thread' })]
  t.after(() =>
    Promise.all(clients.map((each) => each.close())).finally(() => Promise.all(proxies.map((each) => each.close()))),
  )
  await Promise.all(clients.map((leases, n) => leases.run(`warm ${n}`, WAIT, () => {})))
  await t.test('fenced reads', () => checkFencedReads(clients.slice(1)))
  await t.test('revocation', () => checkRevocation(name, clients[0], clients[2]))
}

describe('read-write leases at 60 ms', { concurrency: 2 }, () => {
  for (const [kind, start] of sampledStores(SERVERS)) {
    test(kind, async (t) => {
      const { servers, stores } = await start()
      t.after(() => Promise.all(servers.map((server) => server.end())))
      for (const [name, urls] of Object.entries(stores)) await t.test(name, (each) => check(each, name, urls))
    })
  }
})
