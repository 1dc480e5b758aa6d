/** The followers replace a leader that is cut off from them. It goes on serving clients for `syncLimit` ticks. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import { Network } from '../../../lab/torture/servers/network.js'
import { createLeases } from '../../../src/index.js'
import { zookeeperStore } from '../../../src/stores/zookeeper.js'
import { tcpProxy } from '../../../src/verification/faults/index.js'
import { plainClaim } from '../../support/core/claims.js'
import { zookeeperEnsemble } from '../../support/servers/zookeeper-ensemble.js'
import { until } from '../../support/waiting/until.js'

const SESSION_MS = 20_000

test('a waiter that reconnects to the old leader does not share the key with the next waiter', async (t) => {
  const network = new Network()
  t.after(() => network.close())
  const ensemble = await zookeeperEnsemble({ tickMs: 1_000, settings: ['syncLimit=60'] }, { network })
  t.after(() => ensemble.end())
  const old = await ensemble.leader()
  const followers = ensemble.members.filter((member) => member !== old)
  const link = await tcpProxy({ port: old.port })
  t.after(() => link.close())
  const open = (...servers) => {
    const addresses = servers.map(({ port }) => `127.0.0.1:${port}`).join(',')
    const store = zookeeperStore({ servers: addresses, sessionTimeoutMs: SESSION_MS })
    t.after(() => store.close())
    return store
  }
  const [holder, majority] = [open(...followers), open(...followers)].map((store) =>
    createLeases(store, { ttlMs: SESSION_MS, waitForStore: true, onWarning() {} }),
  )
  const held = await holder.acquire('k', { waitMs: 20_000 })
  const minority = open(link)
  const claim = plainClaim('waiter', { ttlMs: SESSION_MS, queue: true })
  const call = { signal: new AbortController().signal }
  // The waiter commits nothing after it has joined, so it can soon rely on less than half of its session.
  for (let second = 0; second < SESSION_MS / 2_000; second++) {
    await sleep(1_000)
    assert.equal((await minority.acquire(claim, call)).queued, true)
  }
  let isFirst = false
  await minority.watch(claim, () => (isFirst = true), call)
  link.refuse()
  link.cut()
  // The store gives up a waiter's entry after ten seconds without a call.
  const outage = sleep(7_000)
  await held.release()
  await sleep(200)

  // A restart makes the followers elect at once. The old leader does not learn that its connections have closed.
  network.apply((from, to) => (from === old || to === old ? Infinity : 0))
  await Promise.all(followers.map((member) => member.kill()))
  await Promise.all([outage, ...followers.map((member) => member.start())])
  link.heal()
  await until('the old leader tells the waiter of the release', async () => isFirst)
  const sentAt = performance.now()
  const outcome = await minority.acquire(claim, { signal: AbortSignal.timeout(2_000) }).catch(() => null)
  const endsAt = sentAt + (outcome?.ttlMs ?? 0)
  await majority.acquire('k', { waitMs: 120_000 })
  const overlapMs = Math.round(endsAt - performance.now())
  assert.ok(overlapMs < 0, `the first waiter holds the key for another ${overlapMs} ms`)
})
