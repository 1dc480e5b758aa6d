/** Every waiter gets a turn, and a reservation never blocks a key for long. */
import assert from 'node:assert/strict'
import { fork } from 'node:child_process'
import { once } from 'node:events'
import { test } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import { createLeases } from '../../../src/index.js'
import { type Environment, systemEnvironment } from '../../../src/runtime/environment.js'
import type { Store } from '../../../src/store.js'
import { sqliteStore } from '../../../src/stores/sqlite.js'
import { eventually } from '../../support/cli/fixture.js'
import { withSandbox } from '../../support/sqlite/actors.js'
import { call, hold, longClaim } from '../../support/sqlite/holds.js'
import { withRaw } from '../../support/sqlite/raw.js'

const WAIT = { waitMs: 20_000 }
const key = { namespace: 'default', name: 'k' }
const waiting = () => longClaim({ key, queue: true })

const reservations = (path: string) =>
  withRaw(path, (raw) => raw.prepare("SELECT 1 FROM holdfast_leases WHERE namespace = ''").all().length)

/** The process must end before its directory is removed, or it creates its files again. */
function startLooper(path: string) {
  const looper = fork(new URL('../../support/sqlite/looper.js', import.meta.url), [path])
  const exited = once(looper, 'exit')
  return Object.assign(looper, { [Symbol.asyncDispose]: () => Promise.all([looper.kill('SIGKILL'), exited]) })
}

const withStores = (body: (path: string, open: (environment?: Environment) => Store) => Promise<void>) =>
  withSandbox(async (directory) => {
    const path = `${directory}/leases.db`
    const stores: Store[] = []
    const open = (environment = systemEnvironment()) => {
      stores.unshift(sqliteStore({ path, environment }))
      return stores[0] as Store
    }
    await body(path, open).finally(() => Promise.all(stores.map((store) => store.close())))
  })

/** Keeps the key held without a gap, but by one lease after another, until `count` waiters have reserved it. */
const passOver = (path: string, count: number) =>
  eventually(`${count} waiters have reserved the key`, () => {
    withRaw(path, (raw) =>
      raw.exec('UPDATE holdfast_leases SET fence = fence + 1; UPDATE holdfast_meta SET fence = fence + 1'),
    )
    return reservations(path) === count
  })

test('a waiter gets turns while another process keeps the key busy', async () => {
  await withStores(async (path, open) => {
    await using looper = startLooper(path)
    let grants = 0
    looper.on('message', () => grants++)
    await using leases = createLeases(open())
    for (let turn = 0; turn < 15; turn++) {
      await once(looper, 'message')
      const before = grants
      const overtaken = await leases.run('k', WAIT, () => grants - before)
      assert.ok(overtaken < 75, `the waiter was overtaken ${overtaken} times`)
    }
  })
})

for (const sharing of ['separate stores', 'one store']) {
  test(`no caller is overtaken for long among clients with ${sharing}`, async () => {
    await withStores(async (_, open) => {
      const shared = open()
      const clients = [0, 1, 2].map(() => createLeases(sharing === 'one store' ? shared : open()))
      const callers = [...clients, ...clients, ...clients]
      let grants = 0
      let holders = 0
      const overtakings = callers.map(async (leases) => {
        let most = 0
        while (grants < 150) {
          const before = grants
          await leases.run('k', WAIT, async () => {
            most = Math.max(most, grants++ - before)
            assert.equal(++holders, 1)
            await sleep(10)
            holders--
          })
        }
        return most
      })
      const most = Math.max(...(await Promise.all(overtakings)))
      await Promise.all(clients.map((leases) => leases.close()))
      assert.ok(most < 75, `a caller was overtaken ${most} times`)
    })
  })
}

test('callers of one instance pass a key on in order, nearly always with one attempt', async () => {
  await withStores(async (_, open) => {
    const store = open()
    const { acquire } = store
    let attempts = 0
    store.acquire = (...args) => {
      attempts++
      return acquire(...args)
    }
    await using leases = createLeases(store)
    const callers = Array.from({ length: 100 }, (_, index) => index)
    const served: number[] = []
    await Promise.all(callers.map((index) => leases.run('k', WAIT, () => sleep(1, served.push(index)))))
    assert.deepEqual(served, callers)
    assert.ok(attempts < 200, `${attempts} attempts`)
  })
})

test('a caller that waits for its own instance still asks the store, and so finds a freed key', async () => {
  await withStores(async (_, open) => {
    await using leases = createLeases(open())
    const first = leases.run('k', WAIT, () => sleep(30))
    const [second, third] = [leases.acquire('k', WAIT), leases.acquire('k', WAIT)]
    await first
    const { fence } = await second
    await open().revoke?.(key, { force: true }, call())
    assert.ok((await third).fence > fence)
  })
})

test('waiters are served in the order of their reservations, and leave none behind', async () => {
  await withStores(async (path, open) => {
    const holder = open()
    const held = await hold(holder, longClaim({ key }))
    const clients = [0, 1, 2, 3].map(() => createLeases(open()))
    const served: number[] = []
    const waits: Promise<unknown>[] = []
    for (const [index, leases] of clients.entries()) {
      waits.push(leases.run('k', WAIT, () => served.push(index)).catch(() => {}))
      await passOver(path, index + 1)
    }
    await clients[1]?.close()
    assert.equal(reservations(path), 3)
    await holder.release(held, call())
    await Promise.all(waits)
    assert.deepEqual(served, [0, 2, 3])
    assert.equal(reservations(path), 0)
    await Promise.all(clients.map((leases) => leases.close()))
  })
})

test('I17: a reservation holds back only callers that wait for the same key, and only for its lifetime', async () => {
  await withStores(async (path, open) => {
    let now = 0
    const environment = { ...systemEnvironment(), host: { identity: 'one', now: () => now } }
    const [store, idle] = [open(environment), open(environment)]
    const held = await hold(store, longClaim({ key }))
    await idle.watch?.(waiting(), () => {}, call())
    await passOver(path, 1)
    await store.release(held, call())
    assert.deepEqual(await store.acquire(waiting(), call()), { kind: 'held', queued: false, retryAfterMs: 1_000 })
    assert.equal(await store.inspect(key, call()), null)
    await hold(store, longClaim({ key: { ...key, name: '' }, queue: true }))
    await store.release(await hold(store, longClaim({ key })), call())
    // The waiter is alive but never uses its turn, so it must stop refreshing the reservation.
    now += 999
    await sleep(700)
    now += 1
    await hold(store, waiting())
  })
})

for (const signal of ['SIGKILL', 'SIGSTOP'] as const) {
  test(`I17: a waiter that gets ${signal} delays the others only briefly`, async () => {
    await withStores(async (path, open) => {
      const store = open()
      const held = await hold(store, longClaim({ key }))
      await using looper = startLooper(path)
      await passOver(path, 1)
      // The signal must not arrive while the waiter has the file locked.
      withRaw(path, (raw) => {
        raw.exec('BEGIN IMMEDIATE')
        looper.kill(signal)
        Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 100)
      })
      if (signal === 'SIGKILL') await once(looper, 'exit')
      await store.release(held, call())
      if (signal === 'SIGKILL') return void (await hold(store, waiting()))
      await using leases = createLeases(store)
      assert.equal(await leases.run('k', { waitMs: 5_000 }, () => 'ran'), 'ran')
    })
  })
}

test('a reservation from an earlier boot expires once it has been observed', async () => {
  await withStores(async (path, open) => {
    let now = 0
    const boot = (identity: string) => open({ ...systemEnvironment(), host: { identity, now: () => now } })
    const [before, after] = [boot('first'), boot('second')]
    const held = await hold(before, longClaim({ key }))
    await before.watch?.(waiting(), () => {}, call())
    await passOver(path, 1)
    await before.release(held, call())
    assert.equal((await after.acquire(waiting(), call())).kind, 'held')
    now += 1_070
    await hold(after, waiting())
  })
})
