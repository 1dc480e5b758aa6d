/** The first call after a reboot cannot prove the age of a lease. Here, a reboot gives the clock a new identity. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { virtualEnvironment } from '../../../lab/simulation/index.js'
import { createLeases } from '../../../src/index.js'
import { sqliteStore } from '../../../src/stores/sqlite.js'
import { claim, withSandbox } from '../../support/sqlite/actors.js'
import { hold } from '../../support/sqlite/holds.js'

const HOUR_MS = 3_600_000
const call = () => ({ signal: new AbortController().signal })

function onHosts(name, body) {
  test(name, () =>
    withSandbox(async (directory) => {
      const env = virtualEnvironment(1)
      const opened = []
      let lastBootAt = 0
      const boot = (identity, wallLeadMs = 0, isSameBoot = false) => {
        if (!isSameBoot) lastBootAt = env.clock.now() - (opened.length === 0 ? HOUR_MS : 0)
        const bootedAt = lastBootAt
        const { clock: virtual, random } = env
        const timer = virtual.timer.bind(virtual)
        const clock = { now: () => virtual.now(), timer, wall: () => virtual.wall() + wallLeadMs }
        const environment = { clock, random, host: { identity, now: () => virtual.now() - bootedAt } }
        const store = sqliteStore({ path: `${directory}/leases.db`, environment })
        const leases = createLeases(store, { environment })
        opened.push({ store, leases })
        return { store, leases }
      }
      /** The file is real, so virtual time must leave room for the event loop. */
      const timed = async (work) => {
        const startedAt = env.clock.now()
        let isDone = false
        work.finally(() => (isDone = true)).catch(() => {})
        for (await new Promise(setImmediate); !isDone; await new Promise(setImmediate)) await env.advance(50)
        return { result: await work, ms: env.clock.now() - startedAt }
      }
      try {
        await body({ env, boot, timed })
      } finally {
        for (const { store, leases } of opened) await timed(leases.close().then(() => store.close()))
      }
    }),
  )
}

const backup = (ttlMs) => claim({ key: { namespace: 'default', name: 'backup' }, ttlMs, life: 'outlives-process' })

for (const [system, before, after] of [
  ['Linux', 'first boot', 'second boot'],
  ['a system without boot IDs', null, null],
]) {
  onHosts(`on ${system}, a job runs although the host went down during its last run`, async ({ env, boot, timed }) => {
    await hold(boot(before).store, backup(10_000))
    await env.advance(24 * HOUR_MS)
    const { leases } = boot(after)
    // Another key's grant starts the observation of all rows.
    await timed(leases.run('other', () => {}))
    await env.advance(2_000)
    const { result, ms } = await timed(leases.once('backup', { slot: 'tuesday' }, () => 'done'))
    assert.equal(result.value, 'done')
    assert.ok(ms > 7_000 && ms < 12_000, `waited ${ms} ms`)
  })
}

for (const fencedReads of [false, true]) {
  const kind = fencedReads ? 'fenced readers' : 'readers'
  const readTwice = (leases) => {
    const { read } = leases.readWrite('backup', { fencedReads })
    return Promise.all([read.tryRun(() => {}), read.tryRun(() => {})]).then((all) => all.map(({ ran }) => ran))
  }

  onHosts(`${kind} run although the host went down under a writer`, async ({ env, boot, timed }) => {
    await hold(boot('first boot').store, backup(10_000))
    await env.advance(24 * HOUR_MS)
    assert.deepEqual((await timed(readTwice(boot('second boot').leases))).result, [true, true])
  })

  onHosts(`${kind} also run if the store is open, or slower to write than to read`, async ({ env, boot, timed }) => {
    for (const delayMs of [0, 20, 300]) {
      await hold(boot(`first boot ${delayMs}`).store, backup(10_000))
      await env.advance(24 * HOUR_MS)
      const { store, leases } = boot(`second boot ${delayMs}`)
      await timed(leases.inspect('other'))
      const acquire = store.acquire.bind(store)
      const delay = () => new Promise((resolve) => env.clock.timer(delayMs, resolve))
      if (delayMs > 0) store.acquire = (...args) => delay().then(() => acquire(...args))
      assert.deepEqual((await timed(readTwice(leases))).result, [true, true], `with a delay of ${delayMs} ms`)
    }
  })

  onHosts(`${kind} skip at once while a writer on another clock is recent`, async ({ boot, timed }) => {
    await hold(boot('one kernel').store, backup(10_000))
    const { result, ms } = await timed(readTwice(boot('another kernel').leases))
    assert.deepEqual([result, ms < 500], [[false, false], true])
  })
}

onHosts('a lease with a long TTL is named as the cause, and is not reported as held', async ({ env, boot, timed }) => {
  await hold(boot('first boot').store, backup(HOUR_MS))
  await env.advance(24 * HOUR_MS)
  const { leases } = boot('second boot')
  const refusal = { code: 'ERR_LEASE_NOT_READY', message: /before a reboot.*holdfast revoke KEY --force/ }
  await assert.rejects(timed(leases.tryAcquire('backup')), refusal)
  await timed(leases.revoke('backup', { force: true }))
  assert.ok((await timed(leases.tryAcquire('backup'))).result)
})

onHosts('a recent lease on another clock is reported as held at once', async ({ env, boot, timed }) => {
  await hold(boot('one kernel').store, backup(10_000))
  await env.advance(9_000)
  const { result, ms } = await timed(boot('another kernel').leases.tryAcquire('backup'))
  assert.deepEqual([result, ms < 500], [null, true])
})

onHosts('a live lease that looks old delays one call until its next renewal', async ({ env, boot, timed }) => {
  const { store } = boot('one kernel')
  const held = await hold(store, backup(10_000))
  const renewLater = () => env.clock.timer(3_000, () => void store.renew(held, call()).then(renewLater, () => {}))
  renewLater()
  const { leases } = boot('another kernel', HOUR_MS)
  const first = await timed(leases.tryAcquire('backup'))
  const second = await timed(leases.tryAcquire('backup'))
  assert.deepEqual([first.result, second.result], [null, null])
  assert.ok(first.ms >= 2_900 && first.ms < 4_000 && second.ms < 500, `waited ${first.ms} and ${second.ms} ms`)
})

onHosts('without boot IDs, a lease that other processes keep renewing is held', async ({ env, boot, timed }) => {
  const held = await hold(boot(null).store, backup(HOUR_MS))
  for (let renewals = 0; renewals < 3; renewals++) {
    await env.advance(HOUR_MS / 2)
    assert.equal((await boot(null, 0, true).store.renew(held, call())).kind, 'renewed')
  }
  const { result, ms } = await timed(boot(null, 0, true).leases.tryAcquire('backup'))
  assert.deepEqual([result, ms < 500], [null, true])
})

onHosts('without boot IDs, a lease is held until its observation ends', async ({ env, boot, timed }) => {
  await hold(boot(null).store, backup(12 * HOUR_MS))
  await env.advance(12 * HOUR_MS + 1_000)
  assert.equal((await timed(boot(null, 0, true).leases.tryAcquire('backup'))).result, null)
})

onHosts('without boot IDs, a lease that was renewed after a suspend is held', async ({ env, boot, timed }) => {
  const held = await hold(boot(null).store, backup(10_000))
  await boot(null, HOUR_MS, true).store.renew(held, call())
  await env.advance(1_000)
  const { result, ms } = await timed(boot(null, HOUR_MS, true).leases.tryAcquire('backup'))
  assert.deepEqual([result, ms < 500], [null, true])
})
