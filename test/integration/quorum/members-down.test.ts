/** Real members hang, refuse writes, crash or lose data. Operations must succeed unless a majority is affected. */
import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { describe, test } from 'node:test'
import { fileURLToPath } from 'node:url'
import { type Leases, StoreUnavailableError } from '../../../src/index.js'
import { CliFixture } from '../../support/cli/fixture.js'
import { establishedServers, redisQuorum } from '../../support/redis/quorum.js'
import type { RedisServer } from '../../support/servers/redis.js'
import { until } from '../../support/waiting/until.js'

/** The default for the TTL of 30 s. */
const MEMBER_TIMEOUT_MS = 1_500
/** Enough keys for every member to be an arbiter. */
const KEYS = Array.from({ length: 8 }, (_, number) => `key ${number}`)

const FAULTS: readonly (readonly [string, (server: RedisServer) => unknown])[] = [
  ['hung', (server) => server.pause()],
  ['refusing writes', (server) => server.send('CONFIG', 'SET', 'min-replicas-to-write', '1')],
  ['killed', (server) => server.kill()],
  ['restarted empty', (server) => server.kill().then(() => server.start({ empty: true }))],
]

async function acquireEachKey(leases: Leases): Promise<void> {
  for (const key of KEYS) {
    const lease = await leases.acquire(key, { waitMs: 0, heartbeat: false })
    assert.equal(await lease.release(), 'released')
  }
}

const leasesAt = async (server: RedisServer) => (await server.send('KEYS', 'holdfast:lease:*')) as string[]

describe('members that fail', { concurrency: 5 }, () => {
  for (const [what, inject] of FAULTS) {
    for (const [count, failing] of [
      [3, 1],
      [5, 2],
    ] as const) {
      test(`${failing} of ${count} ${what}: every operation succeeds at the first attempt`, async (t) => {
        const quorum = await redisQuorum(t, establishedServers(count))
        const known = await quorum.connected({}, { quorum: { memberTimeoutMs: 2_000 } })
        for (const server of quorum.servers.slice(0, failing)) await inject(server)
        await acquireEachKey(known)
        await acquireEachKey(await quorum.leases())
        const lease = await known.acquire('shown')
        assert.equal((await known.inspect('shown'))?.fence, lease.fence)
        const listed: string[] = []
        for await (const { key } of known.list()) listed.push(key)
        assert.deepEqual(listed, ['shown'])
        assert.equal((await known.revoke('shown')).kind, 'refusing')
        await lease.release()
      })
    }

    test(`2 of 3 ${what}: acquire fails with each member's result and releases its grant`, async (t) => {
      const quorum = await redisQuorum(t, establishedServers(3))
      const [healthy, ...others] = quorum.servers as [RedisServer, ...RedisServer[]]
      const leases = await quorum.connected()
      const holder = await quorum.held(leases, 'held by another', { heartbeat: false })
      for (const server of others) await inject(server)
      const contender = await quorum.leases({ callTimeoutMs: 10_000 })
      const error = await contender.acquire('k', { waitMs: 0 }).then(
        () => assert.fail('granted by one of three'),
        (reason) => reason,
      )
      assert.ok(error instanceof StoreUnavailableError)
      if (what === 'restarted empty')
        for (const { port } of others)
          assert.match(
            error.message,
            new RegExp(
              `too few members are ready \\(2 of 3 are needed\\): ` +
                `.*:${port}(: | and .*)not ready: [^;]*restart grace period`,
            ),
          )
      else {
        for (const { port } of quorum.servers)
          assert.match(error.message, new RegExp(`no majority.*127.0.0.1:${port}[:, ]`))
        assert.equal(error.errors.length, 3)
      }
      await until('the partial grant is released', async () => {
        const [, ...more] = await leasesAt(healthy)
        return more.length === 0
      })
      assert.match(`${await leasesAt(healthy)}`, /held by another$/)
      assert.equal(holder.held, true, 'an existing lease stays valid until its deadline')
    })
  }

  test('one member down and one restarted empty: the not-ready error describes both', async (t) => {
    const quorum = await redisQuorum(t, establishedServers(3))
    const [down, restarted] = quorum.servers as [RedisServer, RedisServer]
    await down.kill()
    await restarted.kill()
    await restarted.start({ empty: true })
    const leases = await quorum.leases()
    const expected = new RegExp(
      `:${down.port}: .*ECONNREFUSED.*; .*:${restarted.port}: not ready: [^;]*restart grace period`,
    )
    await assert.rejects(leases.acquire('k', { waitMs: 0 }), { code: 'ERR_LEASE_NOT_READY', message: expected })
  })

  test('two of three hung: inspect and revoke fail with the result of each member', async (t) => {
    const quorum = await redisQuorum(t, establishedServers(3))
    const leases = await quorum.connected()
    await quorum.held(leases, 'k', { heartbeat: false })
    for (const server of quorum.servers.slice(1)) server.pause()
    const states = () => execFileSync('ps', ['-o', 'stat=,args=', '-p', quorum.servers.map(({ pid }) => pid).join()])
    for (const request of [
      () => leases.inspect('k'),
      () => leases.revoke('k'),
      () => leases.revoke('k', { force: true }),
    ]) {
      const error = await request().then(
        () => assert.fail(`${request} succeeded, although two servers should be stopped (T):\n${states()}`),
        (reason) => reason,
      )
      assert.ok(error instanceof StoreUnavailableError)
      assert.match(error.message, /no majority \(2 of 3 are needed\): redis at .*: no response/)
      assert.equal(error.errors.length, 3)
    }
  })

  test('one of three hung: a held key is reported with its holder', async (t) => {
    const quorum = await redisQuorum(t, establishedServers(3))
    const holder = await quorum.connected({ label: 'the holder' })
    for (const key of KEYS) await quorum.held(holder, key)
    quorum.servers[1]?.pause()
    const others = await quorum.leases()
    for (const key of KEYS)
      await assert.rejects(others.acquire(key, { waitMs: 0 }), { code: 'ERR_LEASE_HELD', holder: 'the holder' })
  })

  test('stale leases on a restarted member do not block their keys', async (t) => {
    const quorum = await redisQuorum(t, establishedServers(3))
    const leases = await quorum.connected()
    const held = await Promise.all(KEYS.map((key) => leases.acquire(key, { heartbeat: false })))
    await until(
      'the member has every lease',
      async () => (await leasesAt(quorum.servers[0] as RedisServer)).length === KEYS.length,
    )
    await quorum.servers[0]?.kill()
    for (const lease of held) assert.equal(await lease.release(), 'released')
    await quorum.servers[0]?.start()
    assert.ok(quorum.servers[0] && (await leasesAt(quorum.servers[0])).length > 0, 'the leases were not persisted')
    // A younger lease could belong to a contender that is about to contact the other members.
    await until('the leases are older than the member timeout', async () =>
      held.every(({ fence }) => Date.now() - Number(fence) / 1000 > MEMBER_TIMEOUT_MS),
    )
    await acquireEachKey(await quorum.leases())
  })

  test('a duplicate member whose probe is delayed does not vote twice', async (t) => {
    const quorum = await redisQuorum(t, establishedServers(2))
    const [server, hung] = quorum.servers as [RedisServer, RedisServer]
    const [late] = await quorum.proxies()
    late?.delay(100)
    hung.pause()
    const ports = [server.port, late?.port ?? 0, hung.port]
    const leases = await quorum.leases({}, { ports })
    await assert.rejects(leases.acquire('k', { waitMs: 0 }), /are the same server, so its vote would count twice/)
  })

  test('a lease on two members is still shown as held when one of them hangs', async (t) => {
    const quorum = await redisQuorum(t, establishedServers(3))
    await quorum.servers[0]?.kill()
    const leases = await quorum.leases()
    const lease = await quorum.held(leases, 'k', { heartbeat: false })
    await quorum.servers[0]?.start()
    quorum.servers[1]?.pause()
    // The hung member may have granted the higher token.
    const { state, fence, fenceIsEstimate } = await (await quorum.leases()).inspect('k')
    assert.deepEqual([state, fence > 0n && fence <= lease.fence, fenceIsEstimate], ['held', true, true])
  })

  test('a hung member does not keep a finished program alive', async (t) => {
    const { servers } = await redisQuorum(t, establishedServers(3))
    const program = fileURLToPath(new URL('./one-job.js', import.meta.url))
    const sandbox = new CliFixture()
    t.after(() => sandbox.end())
    const start = () =>
      sandbox.spawn(process.execPath, [program, ...servers.map(({ port }) => `${port}`)], { stdin: 'open' })
    const connectedBefore = start()
    await connectedBefore.waitForOutput(/held/)
    servers[0]?.pause()
    for (const child of [connectedBefore, start()]) {
      child.process.stdin?.end()
      await until('the program exits', async () => child.process.exitCode !== null)
      assert.equal(child.process.exitCode, 0, child.stderr())
    }
  })
})
