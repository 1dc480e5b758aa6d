/** Several stores on one command line: a quorum of real Redis servers, and what cannot be one. */
import assert from 'node:assert/strict'
import { after, before, describe, test } from 'node:test'
import { cliFixture, MAIN, ONE_LINE } from '../../support/cli/fixture.js'
import { establishedServers } from '../../support/redis/quorum.js'
import type { RedisServer } from '../../support/servers/redis.js'
import { until } from '../../support/until.js'

const cli = cliFixture()
const NESTED = { NODE: process.execPath, MAIN }
const given = (urls: readonly string[]): string[] => urls.flatMap((url) => ['--store', url])

describe('what cannot be a quorum is refused before anything is asked', () => {
  const [a, b, c] = ['redis://:secret@a', 'redis://:secret@b', 'redis://:secret@c'] as const
  for (const [what, urls, message] of [
    ['two', [a, b], /two stores are worse than one.*--allow-fewer/],
    ['one twice', [a, b, a], /redis at a:6379 was given twice/],
    ['two databases of one', [a, b, `${b}/1?prefix=x`], /redis at b:6379 was given twice/],
    ['a file among them', [a, b, 'sqlite:x.db'], /x\.db: a lease file is for one host and cannot be one of several/],
    [
      'an ensemble',
      [a, b, 'zookeeper://app:secret@c'],
      /zookeeper at c:2181: ZooKeeper servers are a quorum by themselves/,
    ],
    ['refuse:', [a, b, c, 'refuse:'], /refuse: /],
    ['sixteen', Array.from({ length: 16 }, (_, i) => `redis://:secret@h${i}`), /a quorum has 1 to 15 members/],
  ] as const) {
    test(what, async () => {
      for (const how of [
        { args: given(urls), env: {} },
        { args: [], env: { HOLDFAST_STORE: urls.join(' ') } },
      ]) {
        const { code, stderr } = await cli.run(['run', ...how.args, 'k', '--', 'true'], { env: how.env })
        assert.equal(code, 64, stderr)
        assert.match(stderr, ONE_LINE)
        assert.match(stderr, message)
        assert.doesNotMatch(stderr, /secret/)
      }
    })
  }

  test('a HOLDFAST_STORE that only allows fewer names no store', async () => {
    const { code, stderr } = await cli.run(['ls'], { env: { HOLDFAST_STORE: '--allow-fewer' } })
    assert.deepEqual([code, /HOLDFAST_STORE is set but names none/.test(stderr)], [64, true], stderr)
  })
})

describe('three Redis servers', () => {
  let servers: readonly RedisServer[] = []
  let urls: readonly string[] = []
  let env: NodeJS.ProcessEnv = {}
  before(async () => {
    servers = await establishedServers(3)
    // No password is asked for; one that is given to the default user is taken all the same.
    urls = servers.map(({ port }) => `redis://default:geheim@127.0.0.1:${port}?max-ttl=20s`)
    env = { HOLDFAST_STORE: urls.join('\n'), ...NESTED }
  })
  after(() => Promise.all(servers.map((server) => server.end())))
  const place = () => `the quorum of ${servers.map(({ port }) => `redis at 127.0.0.1:${port}`).join(', ')}`

  test('run, ls, show, revoke: what they say names every server and no password, and can be typed again', async () => {
    const holder = cli.start(['run', ...given(urls), 'k', '--', 'sh', '-c', 'echo up; cat'], { stdin: 'open' })
    await holder.saw(/up/)
    const [refused, show, json, ls] = await Promise.all([
      cli.run(['run', '-n', ...given(urls), 'k', '--', 'true']),
      cli.run(['show', ...given(urls), 'k']),
      cli.run(['show', '--json', 'k'], { env }),
      cli.run(['ls', '--keys'], { env }),
    ])
    assert.equal(refused.code, 75, refused.stderr)
    assert.ok(refused.stderr.includes(`(asked ${place()})`), refused.stderr)
    assert.ok(show.stdout.includes(`store     ${place()}\n`), show.stdout)
    const again = urls.map((url) => `--store '${url.replace('default:geheim', '***')}'`).join(' ')
    assert.ok(show.stdout.includes(`holdfast revoke ${again} k\n`), show.stdout)
    assert.equal((JSON.parse(json.stdout) as { store: string }).store, place())
    assert.equal(ls.stdout, 'k\n')
    assert.equal((await cli.run(['revoke', 'k'], { env })).code, 0)
    const { code, stderr } = await holder.ended
    assert.equal(code, 76, stderr)
    for (const { stdout, stderr } of [refused, show, json, ls]) assert.doesNotMatch(stdout + stderr, /geheim/)
  })

  test('the command inherits all of them, and that two may do', async () => {
    const nested = '"$NODE" "$MAIN" ls --keys outer; "$NODE" "$MAIN" run inner -- echo "inside"; echo "$HOLDFAST_STORE"'
    const two = urls.slice(0, 2)
    for (const [args, inherited] of [
      [given(urls), urls.join(' ')],
      [[...given(two), '--allow-fewer'], `${two.join(' ')} --allow-fewer`],
    ] as const) {
      const { code, stdout, stderr } = await cli.run(['run', ...args, 'outer', '--', 'sh', '-c', nested], {
        env: NESTED,
      })
      assert.deepEqual([code, stdout], [0, `outer\ninside\n${inherited}\n`], stderr)
    }
  })

  test('a --ttl above the smallest max-ttl is refused, and the message tells where it stands', async () => {
    const { code, stderr } = await cli.run(['run', '--ttl', '25s', 'k', '--', 'true'], { env })
    assert.equal(code, 64)
    assert.match(stderr, /--ttl must lie between .* and 20s .*end the URL of each store in \?max-ttl=5m/)
  })

  test('one server by two names is unsafe: 78', async () => {
    const twice = [...urls.slice(0, 2), `redis://localhost:${servers[0]?.port}`]
    for (const args of [
      // A member that is late to answer could not be told from one that is down.
      ['run', '--ttl', '20s', ...given(twice), 'k', '--', 'true'],
      ['show', ...given(twice), 'k'],
    ]) {
      const { code, stderr } = await cli.run(args)
      assert.equal(code, 78, stderr)
      assert.match(stderr, /are one server, whose vote would count twice/)
    }
  })

  // The last one: from here on servers are missing.
  test('B215: one server dies under a held key: no loss, and others are refused; with two dead there is no verdict: 69', async () => {
    const holder = cli.start(['run', '--ttl', '8s', 'k', '--', 'sh', '-c', 'echo up; cat'], { env, stdin: 'open' })
    await holder.saw(/up/)
    // Who was late at first is taken in with a renewal.
    await until('all have it', async () =>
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
      // It has lost its memory; with the flag that does not matter.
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
      assert.doesNotMatch(stderr, /geheim/)
    }
  })
})
