/** Groups, semaphores, read-write leases and `once()` on every network store, at a round trip of 60 ms. */

import assert from 'node:assert/strict'
import { describe, test } from 'node:test'
import { connect } from '../../../src/connect/index.js'
import { permitKey } from '../../../src/util/derived-keys.js'
import { tcpProxy } from '../../../src/verification/faults/index.js'
import { checkReadWrite, checkSeveralPermits } from '../../support/checks/shared-lease-checks.js'
import { sampledStores } from '../../support/host/sample.js'
import { CAS_STORES } from '../../support/servers/cas.js'
import { portOf, withPort } from '../../support/servers/loopback-url.js'
import { checkShortening } from './adoption-checks.js'
import { checkBusyKey } from './busy-key-checks.js'
import { SERVERS } from './network-stores.js'

const times = <T>(length: number, each: (index: number) => T) => Array.from({ length }, (_, index) => each(index))
const mustNotRun = () => assert.fail('the work ran')

async function check(t, name: string, urls: string[]): Promise<void> {
  const proxies = await Promise.all(urls.map((url) => tcpProxy({ port: portOf(url) })))
  for (const proxy of proxies) proxy.delay(30)
  const farUrls = urls.map((url, n) => withPort(url, proxies[n].port))
  // The call timeout allows for a busy machine.
  const timing = name in CAS_STORES ? { ttlMs: 30_000 } : {}
  const options = { namespace: name, ...timing, callTimeoutMs: 5_000, onWarning() {} }
  const open = (list: string[]) => connect(list.length > 1 ? list : list[0], options)
  const [near, far, rival] = [await open(urls), await open(farUrls), await open(farUrls)]
  // These stores send requests for each key, so large numbers would only test the machine.
  const count = name in CAS_STORES ? 10 : 100
  const timed = async (step: string, work: () => Promise<unknown>) => {
    const startedAt = performance.now()
    await work()
    t.diagnostic(`${step}: ${Math.round(performance.now() - startedAt)} ms`)
  }
  try {
    await using _blockers = await near.acquireAll([
      'held',
      'held job',
      'held pool',
      permitKey('held pool', 1),
      'key 5x',
    ])
    await far.run('warm', () => {})
    const keys = times(3 * count, (n) => `key ${n}`)
    await timed('free keys', () => far.runAll(keys, { waitMs: 0 }, (group) => group.assertHeld()))
    await timed('free permits', async () => {
      const pool = far.semaphore('pool', { limit: 1_000 })
      const permits = await Promise.all(times(count, () => pool.acquire({ waitMs: 0 })))
      assert.equal(new Set(permits.map(({ key }) => key)).size, count)
      await Promise.all(permits.map((permit) => permit.release()))
    })
    await timed('free slots', async () => {
      const results = await Promise.all(times(count, (n) => far.once(`job ${n}`, { slot: 'a' }, () => {})))
      assert.ok(results.every(({ ran }) => ran))
    })
    await rival.run('warm', () => {})
    await Promise.all([
      timed('readers and writers', () => checkReadWrite([far, rival])),
      timed('a busy key', () => checkBusyKey([far, rival])),
      timed('3 of 5 permits', () => checkSeveralPermits([far, rival], near)),
    ])
    if (!/^(?:postgres|mysql|zookeeper)$/.test(name)) await checkShortening(near, far, 30_000)
    // The holder never releases, so only `waitMs` can end these. Each call has its own key: one that waits behind
    // another in this process reports an unavailable store if the first response takes longer than `waitMs`.
    await timed('held keys, waitMs 500', async () => {
      const wait = { waitMs: 500 }
      const refused = [
        far.run('held', wait, mustNotRun),
        far.runAll([...keys.slice(0, 20), 'key 5x'], wait, mustNotRun),
        far.semaphore('held pool', { limit: 2 }).run(wait, mustNotRun),
      ].map((call) => assert.rejects(call, { code: 'ERR_LEASE_HELD' }))
      const [slot] = await Promise.all([far.once('held job', { ...wait, slot: 'a' }, mustNotRun), ...refused])
      assert.deepEqual([slot, far.heldKeys()], [{ ran: false, reason: 'held' }, []])
    })
  } finally {
    await Promise.all([near.close(), far.close(), rival.close()]).finally(() =>
      Promise.all(proxies.map((proxy) => proxy.close())),
    )
  }
}

describe('at 60 ms, free keys are granted without waiting and waitMs ends other waits', { concurrency: 2 }, () => {
  for (const [kind, start] of sampledStores(SERVERS)) {
    test(kind, async (t) => {
      const { servers, stores } = await start()
      t.after(() => Promise.all(servers.map((server) => server.end())))
      for (const [name, urls] of Object.entries(stores)) await t.test(name, (each) => check(each, name, urls))
    })
  }
})
