import assert from 'node:assert/strict'
import { createHash } from 'node:crypto'
import { test } from 'node:test'
import { StoreError } from '../../../src/errors.js'
import { casStore, keyHash } from '../../../src/stores/cas.js'
import { casWorld } from '../../support/cas/server.js'
import { plainClaim } from '../../support/core/claims.js'

const HOUR = 3_600_000
const call = { signal: new AbortController().signal }
const key = { namespace: 'default', name: 'k' }
const claim = (owner: string, more = {}) => plainClaim(owner, { key, ttlMs: 3_000, ...more })
const fail = (error: Error) => () => Promise.reject(error)

test('rejects an incomplete backend and invalid options', () => {
  const backend = casWorld().server.connect()
  for (const member of ['name', 'location', 'clockResolutionMs', 'read', 'write'])
    assert.throws(() => casStore({ ...backend, [member]: undefined }), new RegExp(`backend.${member} must be`))
  assert.throws(() => casStore(backend, { maxClockSkewMs: -1 }), RangeError)
  assert.throws(() => casStore(backend, { maxClockSkew: 1 }), /unknown option/)
})

test('a response without a time grants nothing', async () => {
  const { server, client, run } = casWorld()
  for (const nowMs of [undefined, Number.NaN, null, '5']) {
    const leases = client(0, {}, { read: async () => ({ nowMs }) })
    await assert.rejects(
      run(() => leases.acquire('k')),
      /did not report its time.*Date header/,
    )
  }
  assert.equal(server.entries.size, 0)
})

test('format 1 opens whole, and keeps fields that a later release adds', async () => {
  const { server, store } = casWorld()
  const id = '7:defaultk'
  const hash = (text) => createHash('sha256').update(text).digest('hex')
  const lease = `{"owner":"${hash('secret')}","fence":"7","label":"web","grantedAt":999999999000}`
  const value =
    `{"v":1,"key":{"namespace":"default","name":"k"},"write":"w",` +
    `"counter":"2000000000000000","lease":${lease},"freeAt":1000000005000,` +
    `"record":{"value":"r","until":1000000009000},"turn":{"at":1},` +
    `"deleteAfter":2000003601000,"later":true}`
  server.entries.set(hash(id), { version: 'w', value })
  const client = store(0)
  const holding = { namespace: 'default', key: 'k', fence: 7n, state: 'held', label: 'web' }
  assert.deepEqual(await client.inspect(key, call), { ...holding, heldForMs: 1_000, remainingMs: 4_000 })
  assert.deepEqual(await client.peekRecord(key, call), ['r'])
  assert.equal((await client.release(claim('secret'), call)).kind, 'released')
  assert.equal((await client.acquire(claim('secret 2'), call)).fence, 2_000_000_000_000_001n)
  assert.match(server.entries.get(hash(id)).value, /"later":true/)
  assert.doesNotMatch(server.entries.get(hash(id)).value, /secret/)
})

test('an entry that is damaged or too new ends the wait, and is not overwritten', async () => {
  const { server, client, run } = casWorld()
  const leases = client(0, { waitForStore: true })
  for (const [value, message] of [
    ['{"v":2}', /format 2, which needs a newer release/],
    ...['', 'null', '{', '{"v":1}'].map((value) => [value, /is damaged/]),
  ]) {
    server.entries.set(keyHash(key), { version: 'x', value })
    await assert.rejects(
      run(() => leases.acquire('k')),
      message,
    )
    assert.equal(server.entries.get(keyHash(key)).value, value)
  }
})

test('listing and pruning skip the entries that they cannot read, and warn once', async () => {
  const { server, client, run, pause, warnings } = casWorld()
  const leases = client(0)
  const base = { v: 1, key, counter: '1', freeAt: 1e15 }
  const broken = [{ v: 2 }, { ...base, lease: { fence: 'x' } }, { ...base, key: { ...key, name: 1 } }]
  const values = ['', 'null', '{', ...broken.map((each) => JSON.stringify(each))]
  for (const value of values) server.entries.set(value, { version: 'x', value })
  const listed: string[] = []
  await run(() => leases.run('old', () => {}))
  await run(() => pause(7_200_000), 8_000_000)
  await run(() =>
    leases.run('new', async () => {
      for await (const { key } of leases.list()) listed.push(key)
    }),
  )
  assert.deepEqual(listed, ['new'])
  assert.deepEqual([...server.entries.keys()], [...values, keyHash({ namespace: 'default', name: 'new' })])
  assert.deepEqual(warnings, ['HOLDFAST_ENTRY_SKIPPED'])
})

test('a foreign holder is listed, cannot be revoked, and is replaced only after its expiry', async () => {
  const { env, server, store } = casWorld()
  const client = store(0)
  const hold = (expiresAtMs) =>
    server.entries.set(keyHash(key), { version: 'x', key, foreign: { label: 'scheduler', expiresAtMs } })
  for (const unknown of [Number.POSITIVE_INFINITY, Number.NaN]) {
    hold(unknown)
    assert.deepEqual(await client.acquire(claim('a'), call), { kind: 'held', queued: false, holder: 'scheduler' })
  }
  hold(env.clock.wall() + 5_000)
  const listed = []
  for await (const holding of client.list('default', '', call)) listed.push(holding)
  const holding = { namespace: 'default', key: 'k', fence: 0n, state: 'held', label: 'scheduler', remainingMs: 5_000 }
  assert.deepEqual(listed, [holding])
  await assert.rejects(client.revoke(key, { force: true }, call), { effect: 'none', message: /does not use holdfast/ })
  await env.advance(5_999)
  assert.equal((await client.acquire(claim('a'), call)).kind, 'held')
  await env.advance(1)
  const { fence } = await client.acquire(claim('a'), call)
  const foreign = { label: 'scheduler', expiresAtMs: Number.POSITIVE_INFINITY }
  Object.assign(server.entries.get(keyHash(key)), { version: 'y', foreign })
  assert.deepEqual(await client.renew({ ...claim('a'), fence }, call), { kind: 'lost', reason: 'taken' })
})

test('an error has no effect until a write may have been executed', async () => {
  const { store } = casWorld()
  const refused = fail(new StoreError('cas://test: forbidden', 'none'))
  let writes = 0
  for (const [overrides, effect] of [
    [{ read: fail(new Error('reset')) }, 'none'],
    [{ read: fail(new StoreError('reset', 'unknown')) }, 'none'],
    [{ write: fail(new Error('reset')) }, 'unknown'],
    [{ write: refused }, 'none'],
    [{ write: async () => (writes++ ? refused() : false) }, 'unknown'],
    [{ write: async () => ({ matched: 0 }) }, 'unknown'],
  ])
    await assert.rejects(store(0, overrides).acquire(claim('a'), call), { effect, message: /^cas:\/\/test: / })
})

test('a write that conflicts with its own copy succeeds', async () => {
  const { server, store } = casWorld()
  const { write } = server.connect()
  const client = store(0, { write: (...args) => write(...args).then(() => write(...args)) })
  const { fence } = await client.acquire(claim('a'), call)
  assert.equal((await client.renew({ ...claim('a'), fence }, call)).kind, 'renewed')
  assert.equal((await client.release(claim('a'), call)).kind, 'released')
  assert.equal(server.requests.filter(({ conflict }) => conflict === false).length, 3)
})

test('releasing an unanswered acquire cancels its late write', async () => {
  const { server, store } = casWorld()
  const { write } = server.connect()
  let late: () => Promise<boolean>
  const delayFirst = async (...args) => {
    if (late) return write(...args)
    late = () => write(...args)
    throw new Error('timed out')
  }
  const client = store(0, { write: delayFirst })
  await assert.rejects(client.acquire(claim('a'), call), { effect: 'unknown' })
  await client.release(claim('a'), call)
  assert.deepEqual([await late(), await client.inspect(key, call)], [false, null])
})

test('a revocation that is overtaken spares the next holder', async () => {
  const { server, store } = casWorld()
  const [other, { write }] = [store(0), server.connect()]
  await other.acquire(claim('a'), call)
  const overtaken = async (...args) => {
    await other.release(claim('a'), call)
    await other.acquire(claim('b', { label: 'next' }), call)
    return write(...args)
  }
  await store(0, { write: overtaken }).revoke(key, { force: true }, call)
  assert.equal((await other.inspect(key, call)).label, 'next')
})

test('pruning deletes only what nobody needs, at most once a minute, and tokens still rise', async () => {
  const { env, server, client, run, pause } = casWorld()
  const leases = client()
  const names = () => [...server.entries.values()].map(({ value }) => JSON.parse(value).key.name).sort()
  await run(async () => {
    const fence = await leases.run('old', (lease) => lease.fence)
    await client(60, { fenceFloor: 2n ** 62n }).run('floor', () => {})
    await leases.once('job', { slot: 'a' }, () => {})
    await client(60, { ttlMs: 10 * HOUR }).acquire('held')
    await pause(HOUR + 10_000)
    server.requests.length = 0
    for (const name of ['x', 'y']) await leases.run(name, () => {})
    assert.deepEqual(
      names().filter((name) => /^\w+$/.test(name)),
      ['floor', 'held', 'job', 'x', 'y'],
    )
    assert.equal(server.requests.filter(({ method }) => method === 'list').length, 1)
    assert.ok((await leases.run('old', (lease) => lease.fence)) > fence)
  }, 2 * HOUR)
  const environment = env.machine('closing')
  const store = casStore(server.connect(), { environment })
  await store.acquire(claim('a'), call)
  await store.close()
  assert.equal(environment.clock.pendingTimers, 0)
})

test('a failure to prune is a warning, and the lease is granted', async () => {
  const { client, run, warnings } = casWorld()
  const leases = client(60, {}, { list: fail(new Error('forbidden')) })
  assert.equal(await run(() => leases.run('k', () => 'ran')), 'ran')
  assert.deepEqual(warnings, ['HOLDFAST_PRUNE_FAILED'])
})

test("probe() reports the backend's findings, and a backend without `list` offers no listing", async () => {
  const { env, store } = casWorld()
  const findings = [{ level: 'unsafe', message: 'a global table' }]
  const client = store(0, { check: async () => findings, list: undefined })
  const probe = await client.probe(call)
  assert.deepEqual([probe.findings, probe.serverTimeMs, probe.anonymous], [findings, env.clock.wall(), true])
  assert.deepEqual([client.list, client.listRecords, client.traits.listsNames], [undefined, undefined, false])
})
