/** Whether pruning keeps up, at a round trip of 60 ms in virtual time. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { StoreError } from '../../../src/errors.js'
import { sleep } from '../../../src/runtime/environment.js'
import { PRUNING } from '../../../src/stores/cas/pruner.js'
import { casStore, keyHash } from '../../../src/stores/cas.js'
import { kubernetesBackend } from '../../../src/stores/kubernetes/backend.js'
import { casWorld } from '../../support/cas/server.js'
import { plainClaim } from '../../support/core/claims.js'

const call = { signal: new AbortController().signal }
const claim = (name: string, more = {}) => plainClaim('owner', { key: { namespace: 'default', name }, ...more })

/** A server with overdue entries, which it lists in pages of 250 from one snapshot. */
function backlog(size: number, pageMs = 60) {
  const world = casWorld()
  const { entries } = world.server
  for (let i = 0; i < size; i++) {
    const key = { namespace: 'default', name: `old ${i}` }
    const value = JSON.stringify({ v: 1, key, counter: '1', freeAt: 0, deleteAfter: 1 })
    entries.set(keyHash(key), { version: 'old', value })
  }
  const counts = { listings: 0, deleted: 0, missed: 0 }
  async function page(rest) {
    await world.pause(pageMs)
    const nextPage = rest.length > 250 ? () => page(rest.slice(250)) : undefined
    return { nowMs: world.env.clock.wall(), entries: rest.slice(0, 250), nextPage }
  }
  function list() {
    counts.listings++
    return page([...entries.values()])
  }
  async function remove(key) {
    await world.pause(60)
    const outcome = entries.delete(keyHash(key)) ? 'deleted' : 'missed'
    counts[outcome]++
    return outcome
  }
  return { ...world, counts, paged: { list, delete: remove } }
}

test('a process that closes at once still deletes some entries', async () => {
  const { store, run, counts, paged } = backlog(1_000, 300)
  const opened = store(60, paged)
  await run(() => opened.acquire(claim('new'), call).then(() => opened.close()))
  assert.ok(counts.deleted >= 80, `${counts.deleted} deleted`)
})

test('one process deletes more than 100 entries a second, and three share the work', async () => {
  for (const [processes, leastPerSecond] of [
    [1, 100],
    [3, 220],
  ]) {
    const { store, run, pause, counts, paged } = backlog(1_500)
    const stores = Array.from({ length: processes }, () => store(60, { ...paged, [PRUNING]: paged }))
    await run(() => Promise.all(stores.map((each, index) => each.acquire(claim(`new ${index}`), call))))
    await run(() => pause(5_000))
    assert.ok(counts.deleted >= 5 * leastPerSecond && counts.missed < counts.deleted / 2, JSON.stringify(counts))
    await run(() => pause(10_000))
    assert.equal(counts.deleted, 1_500)
  }
})

test('a pass goes on for longer than a minute only while the store creates entries', async () => {
  for (const isBusy of [true, false]) {
    const { store, run, pause, counts, paged } = backlog(1_000, 25_000)
    const opened = store(60, paged)
    for (const name of 'abcd')
      await run(async () => {
        if (isBusy || name === 'a') await opened.acquire(claim(name), call)
        await pause(30_000)
      })
    assert.equal(counts.deleted, isBusy ? 1_000 : 500)
  }
})

test('slow passes that find nothing to delete become rare', async () => {
  const { store, run, pause, counts, paged } = backlog(0, 10_000)
  const opened = store(60, paged)
  for (let i = 0; i < 20; i++) await run(() => opened.acquire(claim(`${i}`), call).then(() => pause(30_000)))
  assert.equal(counts.listings, 2)
})

test('a refused creation starts a pass, which can free a quota', async () => {
  const { server, client, run, paged } = backlog(5)
  const write = (...args) =>
    server.entries.size < 5 ? server.connect().write(...args) : Promise.reject(new StoreError('quota', 'none'))
  const leases = client(60, {}, { ...paged, write })
  await run(() => leases.inspect('new'))
  assert.equal(await run(() => leases.run('new', { waitMs: 10_000 }, () => 'ran')), 'ran')
})

test('a listing that never ends causes a warning, and a later pass', async () => {
  const { client, run, pause, warnings } = casWorld()
  let listings = 0
  const leases = client(60, {}, { list: () => new Promise(() => listings++) })
  for (const name of 'ab') await run(() => leases.run(name, () => {}).then(() => pause(100_000)))
  assert.deepEqual([warnings, listings], [['HOLDFAST_PRUNE_FAILED'], 2])
})

test('a store warns when a floor keeps its thousandth entry for days', async () => {
  const { env, store } = casWorld()
  const opened = store(0, { list: undefined })
  const warnings: string[] = []
  opened.onWarning(({ code, message }) => warnings.push(`${code} ${message}`))
  const acquire = (name: string, aheadMs: number) =>
    opened.acquire(claim(name, { fenceFloor: BigInt(Math.floor(env.clock.wall() + aheadMs)) * 1_000n }), call)
  for (let i = 1; i < 1_000; i++) await acquire(`${i}`, 2 * 86_400_000)
  await acquire('soon passed', 3_600_000)
  assert.deepEqual(warnings, [])
  await acquire('last', 2 * 86_400_000)
  assert.match(warnings.join(), /^HOLDFAST_ENTRIES_KEPT At least 1000 entries .* until 2001-.*fenceFloor/)
})

test('a Kubernetes store warns when it creates its thousandth Lease that it will not prune', async () => {
  for (const prunesPlainNames of [false, true]) {
    const warnings: string[] = []
    const client = { call: async () => ({ object: {} }), warnings: { warn: (_code, text) => warnings.push(text) } }
    const backend = kubernetesBackend(client, prunesPlainNames)
    const create = (name: string) =>
      backend.write({ namespace: 'default', name }, undefined, { id: '', value: '', nowMs: 0, deleteAfterMs: 0 })
    for (let i = 1; i < 1_000; i++) await create(`order-${i}`)
    await create('order:0')
    assert.deepEqual(warnings, [])
    await create('order-0')
    assert.match(warnings.join(), prunesPlainNames ? /^$/ : /set prunePlainNames/)
  }
})

test('work that blocks the process during a pass causes no warning', async () => {
  for (const blockedMs of [29_900, 45_000, 300_000]) {
    const { env, server, run, pause } = casWorld()
    const environment = env.machine('blocking')
    // Like a new connection, the listing needs this process for more than one step.
    const step = () => sleep(environment.clock, 200)
    const list = () => step().then(step).then(server.connect().list)
    const opened = casStore({ ...server.connect(), list }, { environment })
    const warnings: string[] = []
    opened.onWarning(({ message }) => warnings.push(message))
    await run(() => opened.acquire(claim('new'), call))
    environment.clock.block(blockedMs)
    await run(() => pause(blockedMs + 60_000))
    assert.deepEqual([warnings, server.requests.at(-1).method], [[], 'list'])
  }
})
