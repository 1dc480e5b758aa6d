/** Partial, colliding and invalid mappings to plain keys, late requests, and the CLI. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { connect } from '../../../src/connect/index.js'
import { archiveRecord } from '../../../src/jobs/archive/format.js'
import { controlRecord } from '../../../src/jobs/control/format.js'
import { historyRecord } from '../../../src/jobs/history/format.js'
import { replicaRecord } from '../../../src/jobs/replicas/format.js'
import { quorumStore } from '../../../src/stores/quorum.js'
import { isolatedTest } from '../../support/cli/fixture.js'
import { redisContext } from '../../support/redis/context.js'
import { redisServer } from '../../support/servers/redis.js'
import { MINIMUM_ACL } from '../../support/servers/redis-acl.js'
import { until } from '../../support/waiting/until.js'

const store = { plainKey: (key: string) => `locks:${key}` }

test('keys that share a plain key exclude each other, and unmapped keys and clients work as before', async (t) => {
  const redis = await redisContext(t)
  const leases = await redis.leases({ store: { plainKey: (key) => (key === 'pool' ? undefined : 'shared') } })
  const unmapped = await redis.leases({}, { onWarning() {} })
  await leases.run('a', async () => {
    assert.equal(await leases.tryAcquire('b'), null)
    assert.equal(await unmapped.tryAcquire('a'), null)
    assert.equal(await leases.semaphore('pool', { limit: 3 }).runMany(3, ({ permits }) => permits.length), 3)
    assert.equal(await leases.readWrite('pool').write.run(() => 'written'), 'written')
  })
})

test('a release during the grant leaves no plain key, and a late one spares the next holder', async (t) => {
  const redis = await redisContext(t)
  const [mapped, unmapped] = [await redis.store({ store }), await redis.store()]
  const call = { signal: new AbortController().signal }
  const key = { namespace: 'n', name: 'k' }
  const terms = { key, ttlMs: 30_000, lockDelayMs: 0, minHoldMs: 0, fenceFloor: 0n, queue: false, life: { pids: [] } }
  const [early, first, second] = ['early', 'first', 'second'].map((owner) => ({ ...terms, owner }))
  await Promise.all([mapped.acquire(early, call), mapped.release(early, call)])
  assert.equal(await redis.server.send('EXISTS', 'locks:k'), 0)
  assert.equal((await mapped.acquire(first, call)).kind, 'granted')
  await unmapped.revoke?.(key, { force: true }, call)
  const grant = await mapped.acquire(second, call)
  assert.ok(grant.kind === 'granted')
  assert.equal((await mapped.release(first, call)).kind, 'absent')
  await mapped.revokeGrant?.(key, grant.fence - 1n, call)
  assert.match(`${await redis.server.send('GET', 'locks:k')}`, /^holdfast [\da-f]{32} \d+ [\da-f]{32}$/)
  await mapped.revokeGrant?.(key, grant.fence, call)
  assert.equal(await redis.server.send('EXISTS', 'locks:k'), 0)
})

test('a bad mapping fails at once, and changes nothing', { timeout: 20_000 }, async (t) => {
  const redis = await redisContext(t)
  await redis.server.send('HSET', 'data', 'field', 'value')
  await redis.server.send('ACL', 'SETUSER', 'leases', 'on', '>secret', '~data', '~locks:*', ...MINIMUM_ACL)
  const client = { username: 'leases', password: 'secret' }
  const observer = await redis.leases({ client, store }, { onWarning() {} })
  for (const [plainKey, message] of [
    [() => '', /must return a Redis key/],
    [() => null, /must return a Redis key/],
    [async () => 'k', /must return a Redis key/],
    [() => assert.fail('broken'), /plainKey failed for "k": broken/],
    [() => 'holdfast:fence', /the store's own keys/],
    [() => 'data', /"data" is not a string/],
    [() => 'denied', /permission denied for the plain key "denied"/],
  ] as const) {
    const leases = await redis.leases(
      { client, store: { plainKey: plainKey as never } },
      { waitForStore: true, onWarning() {} },
    )
    await assert.rejects(leases.acquire('k', { waitMs: Infinity }), message)
    await until('the key is free', async () => (await observer.tryRun('k', () => {})).ran)
  }
  assert.equal(await redis.server.send('HGET', 'data', 'field'), 'value')
  await assert.rejects(connect(`redis://127.0.0.1:${redis.server.port}?plain-key=locks:`), /must contain \{key\}/)
  const members = [await redis.store({ store }), await redis.store({ store }), await redis.store()]
  assert.throws(() => quorumStore(members), /member 3 .* has no plain key/)
})

test("warns if the plain key lacks the client's keyPrefix", async (t) => {
  const redis = await redisContext(t)
  for (const keyPrefix of ['locks:', 'prod:']) {
    const codes: string[] = []
    const onWarning = ({ code }) => void codes.push(code)
    const leases = await redis.leases({ store, client: { also: { keyPrefix } } }, { namespace: 'n', onWarning })
    assert.equal(await leases.run('k', () => redis.server.send('EXISTS', 'locks:k')), 1)
    assert.equal(codes.includes('HOLDFAST_CONFIG_MISMATCH'), keyPrefix === 'prod:')
  }
})

test('a group refuses two keys with one plain key, instead of waiting for itself', async (t) => {
  const redis = await redisContext(t)
  const leases = await redis.leases({ store: { plainKey: (key) => (key.length > 1 ? undefined : key.toLowerCase()) } })
  await assert.rejects(leases.acquireAll(['a', 'A'], { waitMs: 500 }), /both have the plain key "a"/)
  assert.equal(await leases.runAll(['a', 'b', 'one', 'two'], () => 'ran'), 'ran')
})

test('a waiter that dies would block the key for one TTL, but a holder for the whole term', async (t) => {
  const redis = await redisContext(t)
  const observer = await redis.leases({}, { namespace: 'n' })
  for (const key of ['minHoldMs', 'ttlMs']) {
    const leases = await redis.leases({ store }, { namespace: 'n' })
    const remainingMs = async () => (await observer.inspect(key))?.remainingMs ?? 0
    await redis.server.send('SET', `locks:${key}`, 'foreign')
    const waiting = leases.acquire(key, { waitMs: 60_000, [key]: 900_000 })
    await until('it waits', async () => (await remainingMs()) > 0)
    const asWaiter = await remainingMs()
    await redis.server.send('DEL', `locks:${key}`)
    const lease = await waiting
    assert.ok(asWaiter <= 30_000, `${key}: ${asWaiter}`)
    assert.ok((await remainingMs()) > 800_000)
    assert.ok(Number(await redis.server.send('PTTL', `locks:${key}`)) > 800_000)
    await lease.release()
  }
})

test('a foreign holder does not make a dead run look alive', async (t) => {
  const redis = await redisContext(t)
  const leases = await redis.leases({ store }, { namespace: 'n', ttlMs: 30_000 })
  const outcomes: unknown[] = []
  const isRunning = async () => (await leases.history('job'))?.runs[0]?.outcome === 'running'
  const run = leases.once('job', { slot: 'first' }, async () => {
    await until('the run is shown', isRunning)
    await redis.server.send('DEL', 'holdfast:lease:n:job')
    await redis.server.send('SET', 'locks:job', 'foreign')
    outcomes.push(await isRunning())
  })
  await assert.rejects(run, { code: 'ERR_LEASE_LOST' })
  assert.deepEqual(outcomes, [false])
})

test('warns if another client of the namespace maps a key differently', async (t) => {
  const redis = await redisContext(t)
  async function warns(key, namespace, plainKey) {
    const codes: string[] = []
    const onWarning = ({ code }) => void codes.push(code)
    const leases = await redis.leases({ store: { plainKey } }, { namespace, onWarning })
    const before = await redis.server.send('GET', 'holdfast:clients')
    await leases.run(key, () => {})
    await until('it is recorded', async () => (await redis.server.send('GET', 'holdfast:clients')) !== before)
    return codes.includes('HOLDFAST_CONFIG_MISMATCH')
  }
  assert.equal(await warns('a', 'n', store.plainKey), false)
  assert.equal(await warns('b', 'n', (name) => `locks:${name}`), false)
  assert.equal(await warns('c', 'other', undefined), false)
  assert.equal(await warns('d', 'n', undefined), true)
  assert.equal(await warns('e', 'n', (name) => `lock:${name}`), true)
  assert.equal(await warns('f', 'n', (name) => (name === 'f' ? 'lock:f' : assert.fail())), false)
})

test('the records of jobs and replicas are never mapped', async (t) => {
  const mapped = await (await redisContext(t)).store({ store })
  for (const key of ['job', 'j'.repeat(1_024)])
    for (const { name } of [archiveRecord(key), controlRecord(key), historyRecord(key), replicaRecord(12)])
      assert.equal(mapped.plainKeyOf?.({ namespace: 'n', name }), undefined)
  assert.equal(mapped.plainKeyOf?.({ namespace: 'n', name: 'job' }), 'locks:job')
})

isolatedTest('the CLI reports a foreign holder, and passes the mapping to nested calls', async (cli) => {
  const server = await redisServer()
  const url = `redis://127.0.0.1:${server.port}?trust-restart=yes&plain-key=locks:{key}`
  const run = (command: string, ...args: string[]) => cli.run([command, '--store', url, 'k', ...args])
  try {
    await server.send('SET', 'locks:k', 'secret', 'PX', 600_000)
    const shown = await run('show')
    assert.match(shown.stdout, /holder:? +another client \(plain key locks:k\)/)
    assert.match(shown.stdout, /next:? .*--force/)
    assert.doesNotMatch(shown.stdout, /secret/)
    const refused = await run('run', '--wait', '0s', '--', 'true')
    assert.equal(refused.code, 75)
    assert.match(refused.stderr, /holdfast revoke .*--force/)
    assert.equal((await run('run', '--limit', '2', '--', 'true')).code, 64)
    assert.equal((await run('revoke', '--force', '--yes')).code, 0)
    const nested = await run('run', '--', 'printenv', 'HOLDFAST_STORE')
    assert.match(decodeURIComponent(nested.stdout), /plain-key=locks:\{key\}/)
    assert.equal(await server.send('EXISTS', 'locks:k'), 0)
  } finally {
    await server.end()
  }
})
