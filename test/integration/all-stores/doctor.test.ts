/** Stores that look well and grant nothing: doctor finds out, as `run` would. */
import assert from 'node:assert/strict'
import { existsSync } from 'node:fs'
import { after, before, describe, test } from 'node:test'
import { cliFixture, ONE_LINE, type Result } from '../../support/cli/fixture.js'
import { establishedServers } from '../../support/redis/quorum.js'
import { establishedMariadb, type MariadbServer } from '../../support/servers/mariadb.js'
import { type RedisServer, redisServer } from '../../support/servers/redis.js'

const cli = cliFixture()
const examined = (...stores: readonly string[]): Promise<Result> =>
  cli.run([
    'doctor',
    ...stores.flatMap((store) => ['--store', store]),
    ...(stores.length === 2 ? ['--allow-fewer'] : []),
  ])

/** What doctor says, where its exit code is that of a job. */
async function asRun(store: string, code: number): Promise<string> {
  const [job, { code: found, stdout, stderr }] = await Promise.all([
    cli.run(['run', '-n', '--store', store, 'k', '--', 'true']),
    examined(store),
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

  test('one that grants: nothing is said of the trial, and nothing left of it', async () => {
    const { code, stdout } = await examined(server.url())
    assert.equal(code, 0)
    assert.match(stdout, /^it promises:$/m)
    assert.match(stdout, /\nnothing found that weakens it\n$/)
    assert.deepEqual(await server.send('KEYS', '*doctor*'), [])
    const json = await cli.run(['doctor', '--json'], { env: { HOLDFAST_STORE: server.url() } })
    const { trial, safe, findings } = JSON.parse(json.stdout)
    assert.deepEqual([trial, safe, findings], ['granted', true, []])
  })

  test('its memory is full', async () => {
    await server.send('CONFIG', 'SET', 'maxmemory', '1kb')
    try {
      assert.match(await asRun(server.url(), 69), /^grants nothing as it is:\n {2}unavailable: redis at .*OOM/m)
    } finally {
      await server.send('CONFIG', 'SET', 'maxmemory', '0')
    }
  })

  test('its user may look, and not run scripts', async () => {
    await server.send('ACL', 'SETUSER', 'looks', 'on', '>pw', '~*', '&*', '+@all', '-evalsha')
    const store = server.url({ username: 'looks', password: 'pw' })
    assert.match(await asRun(store, 69), /^ {2}unavailable: redis at .*(?:NOPERM|no permissions)/m)
  })

  test('it hangs, at once or as soon as it has to write: doctor does not', async () => {
    await server.send('CLIENT', 'PAUSE', 60_000, 'WRITE')
    const writing = await examined(server.url())
    assert.equal(writing.code, 69, writing.stderr)
    assert.match(writing.stdout, /^ {2}unavailable: redis at .*no answer within/m)
    server.pause()
    const hung = await examined(server.url())
    server.resume()
    await server.send('CLIENT', 'UNPAUSE')
    assert.equal(hung.code, 69, hung.stderr)
    assert.match(hung.stderr, ONE_LINE)
  })

  test('it was restarted without its memory: until when it grants nothing', async () => {
    const young = await redisServer()
    try {
      const { code, stdout } = await examined(young.url())
      assert.equal(code, 0)
      assert.match(stdout, /^it grants nothing until \d\d:\d\d:\d\d, for another [123]\ds; from then on it promises:$/m)
    } finally {
      await young.end()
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

  test('how many may fail, and that an even number bears no more', async () => {
    for (const [count, message] of [
      [2, /warning: 0 of 2 members may fail, .*either failure stops both/],
      [3, /info: 1 of 3 members may fail$/m],
      [4, /warning: 1 of 4 members may fail, no more than of 3: take one away, or add one/],
    ] as const) {
      const { code, stdout, stderr } = await examined(...urls.slice(0, count))
      assert.equal(code, 0, stderr)
      assert.match(stdout, message)
      assert.doesNotMatch(stdout, /no vote/)
    }
  })

  test('a member that grants nothing is named once; of two of three, there is no majority: 69', async () => {
    const three = urls.slice(0, 3)
    await fill(servers[0])
    const one = await examined(...three)
    assert.equal(one.code, 0, one.stderr)
    const named = new RegExp(`warning: redis at 127.0.0.1:${servers[0]?.port} .*OOM.*; so it has no vote$`, 'gm')
    assert.equal(one.stdout.match(named)?.length, 1, one.stdout)
    assert.match(one.stdout, /^it promises:$/m)
    await fill(servers[1])
    const two = await examined(...three)
    assert.equal(two.code, 69, two.stdout)
    assert.match(two.stdout, /unavailable: the quorum of .*no majority.*: redis at \S+ and redis at \S+: .*OOM/)
    await servers[1]?.send('CONFIG', 'SET', 'maxmemory', '0')
    for (const gone of [() => servers[0]?.pause(), () => servers[0]?.kill()]) {
      await gone()
      const { code, stdout } = await examined(...three)
      assert.deepEqual([code, stdout.match(/no vote/g)?.length], [0, 1], stdout)
    }
  })

  test('too few are ready: until when that is so', async () => {
    const young = await Promise.all([redisServer(), redisServer()])
    try {
      const { code, stdout } = await examined(urls[3] ?? '', ...young.map((server) => server.url()))
      assert.equal(code, 0)
      assert.match(stdout, /^it grants nothing until \S+, for another [123]\ds; from then on it promises:$/m)
    } finally {
      await Promise.all(young.map((server) => server.end()))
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
  const store = (user: string) => server.database.url.replace('app@', `${user}@`)

  test('no table for fences, and a user who may not make it', async () => {
    assert.match(await asRun(store('reader'), 78), /^ {2}unsafe: mysql at .*there is no table for fences/m)
  })

  test('a table of fences that its user may only read, one whose fences have come to their end, and one with other columns', async () => {
    assert.equal((await examined(store('app'))).code, 0)
    const cannot = (why: string) => new RegExp(`^ {2}unsafe: mysql at .*${why}`, 'm')
    assert.match(await asRun(store('reader'), 78), cannot('GRANT SELECT, INSERT, UPDATE'))
    await server.sql('update holdfast_lease_fences set fence = 9223372036854775807')
    assert.match(await asRun(store('app'), 78), cannot('the table of fences is damaged'))
    await server.sql('drop table holdfast_lease_fences', 'create table holdfast_lease_fences (a int)')
    assert.match(await asRun(store('app'), 78), cannot('lacks the column bucket and fence'))
  })
})

test('a lease file is not made by who asks about it', async () => {
  const { code, stdout } = await cli.run(['doctor'])
  assert.equal(code, 0)
  assert.match(stdout, /there is no lease file at .* yet/)
  assert.equal(existsSync(cli.db), false)
})
