/** Checks that doctor detects stores that pass the probe but cannot grant leases. */
import assert from 'node:assert/strict'
import { existsSync } from 'node:fs'
import { after, before, describe, test } from 'node:test'
import { cliFixture, ONE_LINE, type Result } from '../../support/cli/fixture.js'
import { relay } from '../../support/network/relay.js'
import { establishedServers } from '../../support/redis/quorum.js'
import { establishedMariadb, type MariadbServer } from '../../support/servers/mariadb.js'
import { type RedisServer, redisServer } from '../../support/servers/redis.js'

const cli = cliFixture()
const runDoctor = (...stores: readonly string[]): Promise<Result> =>
  cli.run([
    'doctor',
    ...stores.flatMap((store) => ['--store', store]),
    ...(stores.length === 2 ? ['--allow-fewer'] : []),
  ])

/** Asserts that `doctor` and `run` both exit with `code`, and returns doctor's output. */
async function assertAgreesWithRun(store: string, code: number): Promise<string> {
  const [job, { code: found, stdout, stderr }] = await Promise.all([
    cli.run(['run', '-n', '--ttl', '30s', '--store', store, 'k', '--', 'true']),
    runDoctor(store),
  ])
  assert.deepEqual([job.code, found], [code, code], job.stderr + stdout + stderr)
  return stdout
}

describe('one Redis server', () => {
  let server: RedisServer
  before(async () => {
    server = (await establishedServers(1))[0] as RedisServer
  })
  after(() => server.end())

  test('a healthy server has no findings, and the trial leaves no keys', async () => {
    const { code, stdout } = await runDoctor(server.url())
    assert.equal(code, 0)
    assert.match(stdout, /^guarantees:$/m)
    assert.match(stdout, /\nno problems found\n$/)
    assert.deepEqual(await server.send('KEYS', '*doctor*'), [])
    const json = await cli.run(['doctor', '--json'], { env: { HOLDFAST_STORE: server.url() } })
    const { trial, safe, findings } = JSON.parse(json.stdout)
    assert.deepEqual([trial, safe, findings], ['granted', true, []])
  })

  test('detects full memory', async () => {
    await server.send('CONFIG', 'SET', 'maxmemory', '1kb')
    try {
      assert.match(
        await assertAgreesWithRun(server.url(), 69),
        /^this store cannot grant leases:\n {2}unavailable: redis at .*OOM/m,
      )
    } finally {
      await server.send('CONFIG', 'SET', 'maxmemory', '0')
    }
  })

  test('detects a user without permission to run scripts', async () => {
    await server.send('ACL', 'SETUSER', 'reader', 'on', '>pw', '~*', '&*', '+@all', '-evalsha')
    const store = server.url({ username: 'reader', password: 'pw' })
    assert.match(await assertAgreesWithRun(store, 69), /^ {2}unavailable: redis at .*(?:NOPERM|no permissions)/m)
  })

  test('times out if the server answers the probe but grants nothing', async (t) => {
    // If later requests passed, the client would take their replies for that of the trial.
    const blocked = new Set()
    const proxy = await relay(
      server.port,
      (chunk, client) => client.write(chunk),
      (chunk, upstream) => {
        if (chunk.includes('doctor-trial')) blocked.add(upstream)
        if (!blocked.has(upstream)) upstream.write(chunk)
      },
    )
    t.after(() => proxy.close())
    const { code, stdout, stderr } = await runDoctor(server.url().replace(`:${server.port}`, `:${proxy.port}`))
    assert.equal(code, 69, stderr)
    assert.match(stdout, /^ {2}unavailable: redis at .*no response within/m)
  })

  test('times out if the server blocks writes or hangs', async () => {
    // The probe reads in scripts, which the server counts as writes.
    await server.send('CLIENT', 'PAUSE', 60_000, 'WRITE')
    const writing = await runDoctor(server.url())
    assert.equal(writing.code, 69, writing.stderr)
    assert.match(writing.stderr, /redis at .*(?:no response|did not respond) within/)
    server.pause()
    const hung = await runDoctor(server.url())
    server.resume()
    await server.send('CLIENT', 'UNPAUSE')
    assert.equal(hung.code, 69, hung.stderr)
    assert.match(hung.stderr, ONE_LINE)
  })

  test('reports when the restart grace period ends', async () => {
    const fresh = await redisServer()
    try {
      const { code, stdout } = await runDoctor(fresh.url())
      assert.equal(code, 0)
      assert.match(stdout, /^not ready until \d\d:\d\d:\d\d, for another [123]\ds; guarantees after that:$/m)
    } finally {
      await fresh.end()
    }
  })
})

describe('several Redis servers', () => {
  let servers: readonly RedisServer[] = []
  let urls: readonly string[] = []
  before(async () => {
    servers = await establishedServers(4)
    urls = servers.map((server) => server.url())
  })
  after(() => Promise.all(servers.map((server) => server.end())))
  const fill = (server: RedisServer | undefined) => server?.send('CONFIG', 'SET', 'maxmemory', '1kb')

  test('reports the fault tolerance and warns about an even number of members', async () => {
    for (const [count, message] of [
      [2, /warning: 0 of 2 members may fail, .*use one server or three/],
      [3, /info: 1 of 3 members may fail, counting any that already have$/m],
      [4, /warning: 1 of 4 members may fail, the same as with 3; add or remove a member/],
    ] as const) {
      const { code, stdout, stderr } = await runDoctor(...urls.slice(0, count))
      assert.equal(code, 0, stderr)
      assert.match(stdout, message)
      assert.doesNotMatch(stdout, /no vote/)
    }
  })

  test('reports a failed member once, and exits with 69 if two of three fail', async () => {
    const three = urls.slice(0, 3)
    await fill(servers[0])
    const one = await runDoctor(...three)
    assert.equal(one.code, 0, one.stderr)
    const warning = new RegExp(
      `warning: redis at 127.0.0.1:${servers[0]?.port} .*OOM.*; this member has no vote$`,
      'gm',
    )
    assert.equal(one.stdout.match(warning)?.length, 1, one.stdout)
    assert.match(one.stdout, /^guarantees:$/m)
    await fill(servers[1])
    const two = await runDoctor(...three)
    assert.equal(two.code, 69, two.stdout)
    assert.match(two.stdout, /unavailable: the quorum of .*no majority.*: redis at \S+ and redis at \S+: .*OOM/)
    await servers[1]?.send('CONFIG', 'SET', 'maxmemory', '0')
    for (const fail of [() => servers[0]?.pause(), () => servers[0]?.kill()]) {
      await fail()
      const { code, stdout } = await runDoctor(...three)
      assert.deepEqual([code, stdout.match(/no vote/g)?.length], [0, 1], stdout)
    }
  })

  test('reports when a majority will be ready', async () => {
    const fresh = await Promise.all([redisServer(), redisServer()])
    try {
      const { code, stdout } = await runDoctor(urls[3] ?? '', ...fresh.map((server) => server.url()))
      assert.equal(code, 0)
      assert.match(stdout, /^not ready until \S+, for another [123]\ds; guarantees after that:$/m)
    } finally {
      await Promise.all(fresh.map((server) => server.end()))
    }
  })
})

describe('MariaDB', () => {
  let server: MariadbServer
  before(async () => {
    server = await establishedMariadb()
    await server.sql("create user reader@'%'", "grant select on test.* to reader@'%'")
  })
  after(() => server.end())
  const plain = (user: string) => server.database.url.replace('app@', `${user}@`)
  const store = (user: string) => `${plain(user)}?locks=session`

  test('doctor and ls name the kind of locks that the URL selects', async () => {
    assert.match((await cli.run(['doctor', '--store', store('reader')])).stdout, /selects session locks/)
    assert.match((await cli.run(['ls', '--store', plain('app')])).stderr, /selects table leases/)
  })

  test('detects a missing fencing table that the user cannot create', async () => {
    assert.match(
      await assertAgreesWithRun(store('reader'), 78),
      /^ {2}unsafe: mysql at .*permission denied to create or use table/m,
    )
  })

  test('detects a fencing table that is read-only, exhausted or has the wrong columns', async () => {
    assert.equal((await runDoctor(store('app'))).code, 0)
    const unsafeFinding = (reason: string) => new RegExp(`^ {2}unsafe: mysql at .*${reason}`, 'm')
    assert.match(await assertAgreesWithRun(store('reader'), 78), unsafeFinding('GRANT SELECT, INSERT, UPDATE'))
    await server.sql('update holdfast_lease_fences set fence = 9223372036854775807')
    assert.match(await assertAgreesWithRun(store('app'), 78), unsafeFinding('holdfast_lease_fences is damaged'))
    await server.sql('drop table holdfast_lease_fences', 'create table holdfast_lease_fences (a int)')
    assert.match(await assertAgreesWithRun(store('app'), 78), unsafeFinding('lacks the column bucket and fence'))
  })
})

test('doctor does not create a lease file', async () => {
  const { code, stdout } = await cli.run(['doctor'])
  assert.equal(code, 0)
  assert.match(stdout, /there is no lease file at .* yet/)
  assert.equal(existsSync(cli.db), false)
})
