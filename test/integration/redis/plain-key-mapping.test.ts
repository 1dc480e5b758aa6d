/** Partial, colliding and invalid mappings to plain keys, late requests, and the CLI. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { connect } from '../../../src/connect/index.js'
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
  const unmapped = await redis.leases()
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
  const observer = await redis.leases({ client, store })
  for (const [plainKey, message] of [
    [() => '', /must return a Redis key/],
    [() => null, /must return a Redis key/],
    [async () => 'k', /must return a Redis key/],
    [() => assert.fail('broken'), /plainKey failed for "k": broken/],
    [() => 'holdfast:fence', /the store's own keys/],
    [() => 'data', /"data" is not a string/],
    [() => 'denied', /permission denied for the plain key "denied"/],
  ] as const) {
    const leases = await redis.leases({ client, store: { plainKey: plainKey as never } }, { waitForStore: true })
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
    assert.equal((await run('run', '--wait', '0s', '--', 'true')).code, 75)
    assert.equal((await run('run', '--limit', '2', '--', 'true')).code, 64)
    assert.equal((await run('revoke', '--force', '--yes')).code, 0)
    const nested = await run('run', '--', 'printenv', 'HOLDFAST_STORE')
    assert.match(decodeURIComponent(nested.stdout), /plain-key=locks:\{key\}/)
    assert.equal(await server.send('EXISTS', 'locks:k'), 0)
  } finally {
    await server.end()
  }
})
