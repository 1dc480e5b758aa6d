/** The wait queue: notifications, ordering and cleanup. */
import assert from 'node:assert/strict'
import { setMaxListeners } from 'node:events'
import { after, describe, test } from 'node:test'
import { createLeases } from '../../../src/index.js'
import type { Store } from '../../../src/store.js'
import { Client } from '../../../src/stores/zookeeper/client/client.js'
import { deleteNode } from '../../../src/stores/zookeeper/client/messages.js'
import { keyPath, recordPath } from '../../../src/stores/zookeeper/keys.js'
import { zookeeperStore } from '../../../src/stores/zookeeper.js'
import { plainClaim } from '../../support/core/claims.js'
import { lockstep } from '../../support/network/lockstep.js'
import { zookeeperServer } from '../../support/servers/zookeeper.js'
import { until } from '../../support/waiting/until.js'
import { runContention } from '../../support/zookeeper/contention.js'
import { rawClient } from '../../support/zookeeper/raw.js'
import { createParentWithCounter, MAX_SEQUENCE } from '../../support/zookeeper/sequence-overflow.js'

// By default, the server removes empty containers only once a minute.
const properties = { 'znode.container.checkIntervalMs': '500' }
const server = await zookeeperServer({ properties, settings: ['maxSessionTimeout=60000'] })
after(() => server.end())
const open = () => zookeeperStore({ servers: server.address, sessionTimeoutMs: 60_000 })
const call = { signal: new AbortController().signal }
setMaxListeners(0, call.signal)

describe('ZooKeeper wait queue', () => {
  test('B180: 30 waiters acquire in order with one watch each, skipping cancelled and killed ones', async () => {
    const { watches, notifications, order, left } = await runContention(server, 30)
    assert.equal(watches, 30)
    assert.equal(order.length, 28)
    assert.deepEqual(
      order,
      [...order].sort((a, b) => a - b),
    )
    // One notification per release, plus a few for the waiters that left.
    assert.ok(notifications <= 32, `${notifications} notifications`)
    assert.deepEqual(left, [])
  })

  test('B179: queue order and token order survive sequence number overflow', async () => {
    const key = { namespace: 'queue', name: 'overflow' }
    const parentPath = keyPath('/holdfast', key)
    const placeholder = await createParentWithCounter(server, parentPath, MAX_SEQUENCE - 3)
    const store = open()
    const owners = Array.from({ length: 12 }, (_, number) => `owner ${number}`)
    const claims = owners.map((owner) => plainClaim(owner, { key, queue: true, ttlMs: 50_000 }))
    // At overflow, sequential creates repeat the maximum, and concurrent ones may get negative numbers.
    const joined = []
    for (const claim of claims.slice(0, 7)) joined.push(await store.acquire(claim, call))
    joined.push(...(await Promise.all(claims.slice(7).map((claim) => store.acquire(claim, call)))))
    assert.deepEqual(
      joined.map(({ kind }) => kind),
      owners.map((_, index) => (index === 0 ? 'granted' : 'held')),
    )
    const admin = await rawClient(server)
    await admin.send(deleteNode(placeholder))
    const numbers = (await admin.children(parentPath)).map((name) => Number(name.slice(33)))
    assert.ok(new Set(numbers).size < numbers.length, `expected duplicate sequence numbers: ${numbers}`)
    const fences: bigint[] = []
    for (const [index, claim] of claims.entries()) {
      for (const later of claims.slice(index + 1)) assert.equal((await store.acquire(later, call)).kind, 'held')
      await until(`waiter ${index} acquires the key`, async () => {
        const outcome = await store.acquire(claim, call)
        if (outcome.kind === 'granted') fences.push(outcome.fence)
        return outcome.kind === 'granted'
      })
      await store.release(claim, call)
    }
    assert.deepEqual(
      fences,
      [...fences].sort((a, b) => (a < b ? -1 : 1)),
    )
    // Recreating the parent resets the sequence, but fencing tokens keep increasing.
    await until('the parent is deleted', async () => (await admin.children('/holdfast/queue')).length === 0)
    const next = await store.acquire(plainClaim('next', { key, ttlMs: 50_000 }), call)
    assert.ok(next.kind === 'granted' && next.fence > (fences.at(-1) ?? 0n))
    assert.match((await admin.children(parentPath))[0] ?? '', /-0000000000$/)
    await Promise.all([store.close(), admin.close()])
  })

  test('B175 B184: 200 unusual key names stay under the root and leave no znodes behind', async () => {
    const store = open()
    const admin = await rawClient(server)
    const outside = async () => (await admin.below('/')).filter((path) => !path.startsWith('/holdfast')).sort()
    const before = await outside()
    const parts = [
      '/',
      '..',
      '.',
      '//',
      '/../',
      '🔒',
      '\u0000',
      '\ufeff',
      '\u0099',
      '%2F',
      'zookeeper',
      'ключ',
      'a\u0301',
      'x'.repeat(200),
    ]
    const names = Array.from({ length: 200 }, (_, n) => {
      const name = [parts[n % 14], parts[Math.floor(n / 14) % 14], n < 14 ? '' : n].join('')
      return n % 100 === 99 ? name + 'y'.repeat(1_024 - Buffer.byteLength(name)) : name
    })
    const keys = names.map((name) => ({ namespace: '/../..', name }))
    assert.equal(new Set(names).size, 200)
    const outcomes = await Promise.all(
      keys.map((key) => store.acquire(plainClaim(key.name, { key, ttlMs: 50_000 }), call)),
    )
    assert.ok(outcomes.every(({ kind }) => kind === 'granted'))
    const listed: string[] = []
    for await (const { key } of store.list?.('/../..', '', call) ?? []) listed.push(key)
    assert.deepEqual(
      listed,
      [...names].sort((a, b) => (a < b ? -1 : 1)),
    )
    for await (const { key } of store.list?.('/..', '', call) ?? []) assert.fail(`another namespace shows ${key}`)
    assert.deepEqual(await outside(), before)
    await Promise.all(keys.map((key) => store.release({ key, owner: key.name }, call)))
    await until('the containers are removed', async () => (await admin.children('/holdfast')).length === 0, 60_000)
    await Promise.all([store.close(), admin.close()])
  })

  test('a release notifies a waiter of another client that is not polling', async () => {
    const [one, two] = [open(), open()]
    const [holder, waiter] = [
      plainClaim('holder', { ttlMs: 50_000 }),
      plainClaim('waiter', { ttlMs: 50_000, queue: true }),
    ]
    assert.equal((await one.acquire(holder, call)).kind, 'granted')
    assert.equal((await two.acquire(waiter, call)).kind, 'held')
    let hints = 0
    await two.watch?.(waiter, () => hints++, call)
    assert.equal(hints, 0)
    await one.release(holder, call)
    await until('the waiter is notified', async () => hints === 1)
    assert.equal((await two.acquire(waiter, call)).kind, 'granted')
    await Promise.all([one.close(), two.close()])
  })
})

describe('ZooKeeper records and limits', () => {
  async function hold(store: Store, namespace: string, name: string) {
    const claim = plainClaim(`${namespace} ${name}`, { key: { namespace, name }, ttlMs: 60_000 })
    const outcome = await store.acquire(claim, call)
    assert.ok(outcome.kind === 'granted')
    return { ...claim, fence: outcome.fence }
  }

  test('writes prune expired records, also in other namespaces, and a revoked holder cannot write', async (t) => {
    const [store, admin] = [open(), await rawClient(server)]
    t.after(() => Promise.all([store.close(), admin.close()]))
    const record = { value: 'done', retainMs: 3e11 }
    const [brief, lasting] = [await hold(store, 'unused', 'brief'), await hold(store, 'unused', 'lasting')]
    await store.writeRecord?.(lasting, record, call)
    await store.writeRecord?.(brief, { ...record, retainMs: 1 }, call)
    const writer = await hold(store, 'used', 'writer')
    await until('the record is pruned', async () => {
      await store.writeRecord?.(writer, record, call)
      return (await admin.children(recordPath('/holdfast', brief.key))).length === 0
    })
    assert.deepEqual(await store.readRecord?.(lasting, call), { kind: 'read', values: ['done'] })
    await store.revoke?.(lasting.key, { force: false }, call)
    assert.deepEqual(await store.writeRecord?.(lasting, record, call), { kind: 'lost', reason: 'revoked' })
  })

  test('a write succeeds if the record that the holder read has been pruned since', async (t) => {
    const [store, admin] = [open(), await rawClient(server)]
    t.after(() => Promise.all([store.close(), admin.close()]))
    const held = await hold(store, 'stale', 'job')
    await store.writeRecord?.(held, { value: 'first', retainMs: 3e11 }, call)
    await store.readRecord?.(held, call)
    await admin.send(deleteNode(`${recordPath('/holdfast', held.key)}/${held.fence}`))
    assert.deepEqual(await store.writeRecord?.(held, { value: 'second', retainMs: 3e11 }, call), { kind: 'written' })
    assert.deepEqual(await store.readRecord?.(held, call), { kind: 'read', values: ['second'] })
  })

  test('once() takes five round trips, also in a namespace without records, and at most 9 with history', async (t) => {
    const turnsOf = lockstep(t, Client.prototype, ['send'])
    const store = open()
    const leases = createLeases(store, { namespace: 'trips', ttlMs: 60_000, callTimeoutMs: 10_000 })
    t.after(() => leases.close())
    // Keeps the server from removing the namespace.
    await hold(store, 'trips', 'anchor')
    for (const slot of ['first', 'second']) {
      assert.equal(await turnsOf(() => leases.once(`plain ${slot}`, { slot, history: false }, () => {})), 5)
      assert.ok((await turnsOf(() => leases.once(`recorded ${slot}`, { slot }, () => {}))) <= 9)
    }
  })

  test('a session that would exceed jute.maxbuffer refuses further keys until one is released', async (t) => {
    const store = zookeeperStore({ servers: server.address, sessionTimeoutMs: 60_000, maxSessionBytes: 1_000 })
    t.after(() => store.close())
    const first = await hold(store, 'limit', 'a'.repeat(500))
    await assert.rejects(hold(store, 'limit', 'b'.repeat(500)), /jute\.maxbuffer.*maxSessionBytes/)
    assert.equal((await store.release(first, call)).kind, 'released')
    await hold(store, 'limit', 'b'.repeat(500))
  })
})
