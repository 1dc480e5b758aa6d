/** CLI errors on Redis: messages, exit codes and password redaction. */
import assert from 'node:assert/strict'
import { readFileSync, rmSync } from 'node:fs'
import { type AddressInfo, createServer } from 'node:net'
import { join } from 'node:path'
import { after, before, describe, test } from 'node:test'
import { freePort } from '../../../lab/torture/servers/ports.js'
import { cliFixture, ONE_LINE } from '../../support/cli/fixture.js'
import { type RedisServer, redisServer } from '../../support/servers/redis.js'

const cli = cliFixture()
const LOG = join(cli.directory, 'log')
/** Makes every DNS lookup fail, so that the result does not depend on the machine's resolver. */
const FAILING_DNS = `import dns from 'node:dns'
dns.lookup = (host, options, done) =>
  setImmediate(done, Object.assign(new Error('getaddrinfo ENOTFOUND ' + host), { code: 'ENOTFOUND' }))`
/** Nothing listens here, so any attempt to connect gives exit code 69. */
const NOWHERE = `redis://:s3cret@127.0.0.1:${await freePort()}`

/** Returns the commands to try against a store, with all debug output enabled. */
const invocations = (url: string) => {
  const NODE_OPTIONS = `--import=data:text/javascript,${encodeURIComponent(FAILING_DNS)}`
  const env = { HOLDFAST_STORE: url, HOLDFAST_DEBUG: '1', DEBUG: '*', NODE_OPTIONS }
  return [
    { env, args: ['run', '-n', '--json-log', LOG, 'k', '--', 'touch', 'ran'] },
    { env, args: ['ls', '--json'] },
    { env, args: ['show', '--json', 'k'] },
    { env, args: ['revoke', 'k'] },
  ]
}

async function assertFails(
  url: string,
  code: number,
  message: RegExp,
  outcome: string,
  everyCommand = false,
): Promise<void> {
  rmSync(LOG, { force: true })
  const what = invocations(url).slice(0, everyCommand ? undefined : 1)
  const results = await Promise.all(what.map(({ args, env }) => cli.run(args, { env })))
  results.forEach((result, index) => {
    const about = `${what[index]?.args.join(' ')}\n${result.stdout}\n${result.stderr}`
    assert.equal(result.code, code, about)
    // With HOLDFAST_DEBUG the stack follows.
    assert.match(result.stderr.split('\n')[0] ?? '', message, about)
    assert.match(result.stderr, /^(?:holdfast: .*\n)+$/, about)
    assert.doesNotMatch(result.stdout + result.stderr, /s3cret/, about)
  })
  const log = readFileSync(LOG, 'utf8')
  assert.doesNotMatch(log, /s3cret/)
  const last = JSON.parse(log.trim().split('\n').at(-1) ?? '') as { outcome: string; exitCode: number }
  assert.deepEqual([last.outcome, last.exitCode], [outcome, code])
}

describe('an unavailable store exits with 69', () => {
  test('a server that is down', async () => {
    const port = await freePort()
    const message = new RegExp(`^holdfast: redis at 127.0.0.1:${port} .*ECONNREFUSED`)
    await assertFails(`redis://:s3cret@127.0.0.1:${port}`, 69, message, 'unavailable', true)
  })

  test('a host name that does not resolve', () =>
    assertFails(
      'redis://:s3cret@no-such-host.invalid',
      69,
      /^holdfast: redis at no-such-host.invalid:6379 .*(?:ENOTFOUND|EAI_AGAIN)/,
      'unavailable',
    ))

  test('a server that is not Redis', async () => {
    const web = createServer((socket) => {
      socket.on('error', () => {})
      socket.once('data', () => socket.end('HTTP/1.1 400 Bad Request\r\nConnection: close\r\n\r\n'))
    }).listen(0, '127.0.0.1')
    const { port } = await new Promise<AddressInfo>((resolve) =>
      web.once('listening', () => resolve(web.address() as AddressInfo)),
    )
    try {
      await assertFails(
        `redis://:s3cret@127.0.0.1:${port}`,
        69,
        new RegExp(`redis at 127.0.0.1:${port} .*not a Redis server`),
        'unavailable',
      )
    } finally {
      web.close()
    }
  })

  test('a server that accepts connections but never responds', async () => {
    const unresponsive = createServer((socket) => socket.on('error', () => {})).listen(0, '127.0.0.1')
    const { port } = await new Promise<AddressInfo>((resolve) =>
      unresponsive.once('listening', () => resolve(unresponsive.address() as AddressInfo)),
    )
    try {
      await assertFails(
        `redis://:s3cret@127.0.0.1:${port}`,
        69,
        new RegExp(`redis at 127.0.0.1:${port} `),
        'unavailable',
      )
    } finally {
      unresponsive.close()
    }
  })

  describe('a server that requires a password', () => {
    let server: RedisServer
    before(async () => {
      server = await redisServer({ password: 'right' })
    })
    after(() => server.end())

    test('a wrong password', () =>
      assertFails(server.url({ password: 's3cret' }), 69, /redis at .*WRONGPASS/, 'unavailable', true))
    test('an unknown user', () =>
      assertFails(server.url({ username: 's3cret', password: 'right' }), 69, /redis at .*WRONGPASS/, 'unavailable'))
    test('no password', () => assertFails(`redis://127.0.0.1:${server.port}`, 69, /redis at .*NOAUTH/, 'unavailable'))
  })
})

describe('an unsafe store exits with 78', () => {
  test('a replica', async () => {
    const master = await redisServer()
    const replica = await redisServer({ args: ['--replicaof', '127.0.0.1', `${master.port}`] })
    try {
      const run = await cli.run(['run', '-n', '--store', replica.url(), 'k', '--', 'touch', 'ran'])
      assert.equal(run.code, 78, run.stderr)
      assert.match(run.stderr, ONE_LINE)
      assert.match(run.stderr, new RegExp(`redis at 127.0.0.1:${replica.port} is a replica`))
    } finally {
      await Promise.all([master.end(), replica.end()])
    }
  })

  test('a server that may evict leases, unless allow-eviction=yes', async () => {
    const server = await redisServer({ args: ['--maxmemory', '100mb', '--maxmemory-policy', 'allkeys-lru'] })
    try {
      const args = ['run', '-n', '--trust-restart', '--quiet', 'k', '--', 'echo', 'ran']
      const refused = await cli.run(args, { env: { HOLDFAST_STORE: server.url() } })
      assert.equal(refused.code, 78, refused.stderr)
      assert.match(refused.stderr, ONE_LINE)
      assert.match(refused.stderr, /redis at .*maxmemory_policy:allkeys-lru.*allow-eviction=yes/)
      const allowed = await cli.run(args, { env: { HOLDFAST_STORE: `${server.url()}?allow-eviction=yes` } })
      assert.deepEqual([allowed.code, allowed.stdout, allowed.stderr], [0, 'ran\n', ''])
      const no = await cli.run(args, { env: { HOLDFAST_STORE: `${server.url()}?allow-eviction=no` } })
      assert.equal(no.code, 78)
    } finally {
      await server.end()
    }
  })
})

describe('a usage error exits with 64 before connecting', () => {
  const cases: [what: string, args: string[], store: string, message: RegExp][] = [
    [
      'a ttl above max-ttl',
      ['--ttl', '31s'],
      `${NOWHERE}?max-ttl=30s`,
      /--ttl must be between 50ms and 30s on redis, but got 31s; .*\?max-ttl=5m/,
    ],
    [
      'the default ttl above max-ttl',
      [],
      `${NOWHERE}?max-ttl=5s`,
      /--ttl must be between 50ms and 5s on redis, but got 10s; /,
    ],
    ['a ttl below the minimum', ['--ttl', '1ms'], NOWHERE, /--ttl must be at least [^?]*$/],
    [
      'ttl and lock delay together',
      ['--lock-delay', '25s'],
      NOWHERE,
      /--lock-delay must be at most 20s .*but got 25s; .*\?max-ttl=/,
    ],
    [
      'a grace period that only the full length of a long ttl would allow',
      ['--ttl', '1h', '--grace', '1m'],
      NOWHERE,
      /--grace must be at most .* lost after 30s .*; .*\?max-ttl=/,
    ],
    ['max-ttl out of bounds', [], `${NOWHERE}?max-ttl=10ms`, /max-ttl must be between 1s and 1d, but got 10ms/],
    [
      'connect-timeout out of bounds',
      [],
      `${NOWHERE}?connect-timeout=1ms`,
      /connect-timeout must be between 100ms and 1m/,
    ],
    ['a prefix with braces', [], `${NOWHERE}?prefix=%7Ba%7D`, /prefix must be .* without braces/],
    ['an unknown parameter', [], `${NOWHERE}?tick=1`, /unknown parameter "tick".*max-ttl, prefix,/],
    ['--trust-restart on a file', ['--trust-restart'], 'sqlite:leases.db', /--trust-restart does not apply to sqlite/],
  ]
  for (const [what, args, store, message] of cases) {
    test(what, async () => {
      const { code, stderr } = await cli.run(['run', ...args, 'k', '--', 'true'], { env: { HOLDFAST_STORE: store } })
      assert.equal(code, 64, stderr)
      assert.match(stderr, ONE_LINE)
      assert.match(stderr, message)
      assert.doesNotMatch(stderr, /s3cret/)
    })
  }

  test('control: a ttl equal to max-ttl is accepted', async () => {
    const args = ['run', '--ttl', '40s', 'k', '--', 'true']
    const { code, stderr } = await cli.run(args, { env: { HOLDFAST_STORE: `${NOWHERE}?max-ttl=40s` } })
    assert.equal(code, 69, stderr)
  })
})
