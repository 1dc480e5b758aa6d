/** Tests the CLI with several `--store` URLs, on real Redis servers. */
import assert from 'node:assert/strict'
import { after, before, describe, test } from 'node:test'
import { cliFixture, MAIN, ONE_LINE } from '../../support/cli/fixture.js'
import { exerciseDetachedLease } from '../../support/cli/store-scenarios.js'
import { establishedServers } from '../../support/redis/quorum.js'
import type { RedisServer } from '../../support/servers/redis.js'
import { until } from '../../support/waiting/until.js'

const cli = cliFixture()
const NESTED = { NODE: process.execPath, MAIN }
const storeArgs = (urls: readonly string[]): string[] => urls.flatMap((url) => ['--store', url])

describe('an invalid quorum is rejected before connecting', () => {
  const [a, b, c] = ['redis://:secret@a', 'redis://:secret@b', 'redis://:secret@c'] as const
  for (const [what, urls, message] of [
    ['two members', [a, b], /a quorum of two stores.*--allow-fewer/],
    ['a repeated server', [a, b, a], /redis at a:6379 was given twice/],
    ['two databases on one server', [a, b, `${b}/1?prefix=x`], /redis at b:6379 was given twice/],
    ['a SQLite member', [a, b, 'sqlite:x.db'], /x\.db: a lease file .* cannot be a quorum member/],
    ['a ZooKeeper member', [a, b, 'zookeeper://app:secret@c'], /zookeeper at c:2181: .* cannot be a quorum member/],
    ['refuse:', [a, b, c, 'refuse:'], /refuse: /],
    [
      'sixteen members',
      Array.from({ length: 16 }, (_, i) => `redis://:secret@h${i}`),
      /a quorum must have 1 to 15 members/,
    ],
  ] as const) {
    test(what, async () => {
      for (const input of [
        { args: storeArgs(urls), env: {} },
        { args: [], env: { HOLDFAST_STORE: urls.join(' ') } },
      ]) {
        const { code, stderr } = await cli.run(['run', ...input.args, 'k', '--', 'true'], { env: input.env })
        assert.equal(code, 64, stderr)
        assert.match(stderr, ONE_LINE)
        assert.match(stderr, message)
        assert.doesNotMatch(stderr, /secret/)
      }
    })
  }

  test('HOLDFAST_STORE with --allow-fewer but no URL', async () => {
    const { code, stderr } = await cli.run(['ls'], { env: { HOLDFAST_STORE: '--allow-fewer' } })
    assert.deepEqual([code, /HOLDFAST_STORE is set but contains no URL/.test(stderr)], [64, true], stderr)
  })
})

describe('three Redis servers', () => {
  let servers: readonly RedisServer[] = []
  let urls: readonly string[] = []
  let env: NodeJS.ProcessEnv = {}
  before(async () => {
    servers = await establishedServers(3)
    // These servers need no password, but they accept any password for the default user.
    urls = servers.map(({ port }) => `redis://default:hunter2@127.0.0.1:${port}?max-ttl=20s`)
    env = { HOLDFAST_STORE: urls.join('\n'), ...NESTED }
  })
  after(() => Promise.all(servers.map((server) => server.end())))
  const location = () => `the quorum of ${servers.map(({ port }) => `redis at 127.0.0.1:${port}`).join(', ')}`

  test('acquire, renew and release', () => exerciseDetachedLease(cli, env))

  test('run, ls, show and revoke name every server and redact passwords', async () => {
    const holder = cli.start(['run', ...storeArgs(urls), 'k', '--', 'sh', '-c', 'echo up; cat'], { stdin: 'open' })
    await holder.waitForOutput(/up/)
    const [refused, show, json, ls] = await Promise.all([
      cli.run(['run', '-n', ...storeArgs(urls), 'k', '--', 'true']),
      cli.run(['show', ...storeArgs(urls), 'k']),
      cli.run(['show', '--json', 'k'], { env }),
      cli.run(['ls', '--keys'], { env }),
    ])
    assert.equal(refused.code, 75, refused.stderr)
    assert.ok(refused.stderr.includes(`(store: ${location()})`), refused.stderr)
    assert.ok(show.stdout.includes(`store     ${location()}\n`), show.stdout)
    const again = urls.map((_, index) => `--store YOUR_STORE_URL_${index + 1}`).join(' ')
    assert.ok(show.stdout.includes(`holdfast revoke ${again} k\n`), show.stdout)
    assert.equal((JSON.parse(json.stdout) as { store: string }).store, location())
    assert.equal(ls.stdout, 'k\n')
    assert.equal((await cli.run(['revoke', 'k'], { env })).code, 0)
    const { code, stderr } = await holder.ended
    assert.equal(code, 76, stderr)
    for (const { stdout, stderr } of [refused, show, json, ls]) assert.doesNotMatch(stdout + stderr, /hunter2/)
  })

  test('the command inherits all store URLs and --allow-fewer', async () => {
    const nested = '"$NODE" "$MAIN" ls --keys outer; "$NODE" "$MAIN" run inner -- echo "inside"; echo "$HOLDFAST_STORE"'
    const two = urls.slice(0, 2)
    for (const [args, inherited] of [
      [storeArgs(urls), urls.join(' ')],
      [[...storeArgs(two), '--allow-fewer'], `${two.join(' ')} --allow-fewer`],
    ] as const) {
      const { code, stdout, stderr } = await cli.run(['run', ...args, 'outer', '--', 'sh', '-c', nested], {
        env: NESTED,
      })
      assert.deepEqual([code, stdout], [0, `outer\ninside\n${inherited}\n`], stderr)
    }
  })

  test('a --ttl above the lowest max-ttl is rejected with a remedy', async () => {
    const { code, stderr } = await cli.run(['run', '--ttl', '25s', 'k', '--', 'true'], { env })
    assert.equal(code, 64)
    assert.match(stderr, /--ttl must be between .* and 20s .*each store URL.*\?max-ttl=5m/)
  })

  test('one server under two names exits 78', async () => {
    // A majority needs both names. With a third member, a slow name would be treated as down.
    const twice = ['--allow-fewer', ...storeArgs([urls[0], `redis://localhost:${servers[0]?.port}`])]
    for (const args of [
      ['run', '--ttl', '20s', ...twice, 'k', '--', 'true'],
      ['show', ...twice, 'k'],
    ]) {
      const { code, stderr } = await cli.run(args)
      assert.equal(code, 78, stderr)
      assert.match(stderr, /are the same server, so its vote would count twice/)
    }
  })

  // This test kills servers, so it must run last.
  test('B215: a lease survives the loss of one server, and commands exit 69 after the loss of two', async () => {
    const holder = cli.start(['run', '--ttl', '8s', 'k', '--', 'sh', '-c', 'echo up; cat'], { env, stdin: 'open' })
    await holder.waitForOutput(/up/)
    // A renewal extends the lease to any member that missed the acquisition.
    await until('every member has the lease', async () =>
      (await Promise.all(servers.map((server) => server.send('EXISTS', 'holdfast:lease:default:k')))).every(
        (count) => count === 1,
      ),
    )
    await servers[1]?.kill()
    const expiry = async () => Number(await servers[0]?.send('PEXPIRETIME', 'holdfast:lease:default:k'))
    const expiryAtFailure = await expiry()
    const [refused, show, empty] = await Promise.all([
      cli.run(['run', '-n', 'k', '--', 'true'], { env }),
      cli.run(['show', 'k'], { env }),
      // --trust-restart skips the grace period of the empty server.
      servers[1]
        ?.start({ empty: true })
        .then(() => cli.run(['run', '--trust-restart', '--quiet', 'other', '--', 'true'], { env })),
    ])
    assert.deepEqual([refused.code, show.code, empty?.code], [75, 0, 0], refused.stderr + show.stderr + empty?.stderr)
    await until('the lease is renewed', async () => (await expiry()) > expiryAtFailure)
    holder.process.stdin?.end()
    const { code, stderr } = await holder.ended
    assert.equal(code, 0, stderr)
    await Promise.all([servers[0]?.kill(), servers[1]?.kill()])
    for (const args of [['run', 'k', '--', 'true'], ['ls'], ['show', 'k'], ['revoke', 'k']]) {
      const { code, stderr } = await cli.run(args, { env })
      assert.equal(code, 69, stderr)
      assert.match(stderr, ONE_LINE)
      for (const { port } of servers)
        assert.match(stderr, new RegExp(`no majority.*redis at 127.0.0.1:${port}(: | and )`))
      assert.doesNotMatch(stderr, /hunter2/)
    }
  })
})
