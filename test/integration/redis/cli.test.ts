/** The CLI on a single Redis server. */
import assert from 'node:assert/strict'
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { after, before, describe, test } from 'node:test'
import { createLeases } from '../../../src/index.js'
import { redisStore } from '../../../src/stores/redis.js'
import { alive, cliFixture, eventually, MAIN, ONE_LINE, type Running } from '../../support/cli/fixture.js'
import { establishedRedis, type RedisServer } from '../../support/servers/redis.js'
import { CLIENTS } from '../../support/servers/redis-clients.js'

const cli = cliFixture()
const PASSWORD = 's3cret@1/2'
const SECRET = /s3cret/
const MAX_TTL_MS = 9_000
const TTL = ['--ttl', '9s']

describe('redis://', () => {
  let server: RedisServer
  let url: string
  let env: NodeJS.ProcessEnv
  before(async () => {
    server = await establishedRedis({ tls: true, password: PASSWORD })
    url = `${server.url()}?max-ttl=9s`
    env = { HOLDFAST_STORE: url }
  })
  after(() => server.end())

  const location = () => `redis at 127.0.0.1:${server.port}`
  const hold = async (key: string, ...options: string[]): Promise<Running> => {
    const command = ['--', 'sh', '-c', 'echo up; cat']
    const holder = cli.start(['run', ...TTL, ...options, key, ...command], { env, stdin: 'open' })
    await holder.waitForOutput(/up/)
    return holder
  }
  const release = async (holder: Running) => {
    holder.process.stdin?.end()
    assert.equal((await holder.ended).code, 0, holder.stderr())
  }

  test("run passes increasing fencing tokens and returns the command's exit code", async () => {
    const command = ['--', 'sh', '-c', 'echo $HOLDFAST_KEY $HOLDFAST_FENCE; exit 7']
    const [one, two] = [
      await cli.run(['run', ...TTL, 'k', ...command], { env }),
      await cli.run(['run', ...TTL, 'k', ...command], { env }),
    ]
    assert.deepEqual([one.code, two.code, one.stderr, two.stderr], [7, 7, '', ''])
    const [before = 0n, then = 0n] = [one, two].map(({ stdout }) => BigInt(/^k (\d+)\n$/.exec(stdout)?.[1] ?? 0))
    assert.ok(before > 0n && then > before, `${before} ${then}`)
  })

  test('a second run reports the holder and waits, or exits with 75 under -n', async () => {
    const first = await hold('busy', '--label', 'web-1')
    const refused = await cli.run(['run', ...TTL, '-n', 'busy', '--', 'true'], { env })
    assert.equal(refused.code, 75)
    assert.match(refused.stderr, ONE_LINE)
    assert.ok(refused.stderr.includes(`(store: ${location()})`), refused.stderr)
    const second = cli.start(['run', ...TTL, 'busy', '--', 'echo', 'ran'], { env })
    await second.waitForOutput(/"busy" is held by web-1 for .*; waiting/)
    await release(first)
    const { code, stdout, stderr } = await second.ended
    assert.deepEqual([code, stdout], [0, 'ran\n'])
    assert.match(stderr, /\nholdfast: acquired "busy" after /)
    assert.doesNotMatch(refused.stderr + stderr, SECRET)
  })

  test('show lists waiters in queue order', async () => {
    const holder = await hold('wanted', '--label', 'web-1')
    const waiters: Running[] = []
    for (const label of ['web-2', 'web-3']) {
      const waiter = cli.start(['run', ...TTL, '--label', label, 'wanted', '--', 'echo', label], { env })
      await waiter.waitForOutput(/"wanted" is held by /)
      waiters.push(waiter)
    }
    const [show, ls, json] = [
      await cli.run(['show', 'wanted'], { env }),
      await cli.run(['ls', 'wanted'], { env }),
      await cli.run(['show', '--json', 'wanted'], { env }),
    ]
    assert.match(show.stdout, /^waiting +web-2, web-3$/m)
    assert.match(ls.stdout, /^wanted .* 2$/m)
    assert.deepEqual((JSON.parse(json.stdout) as { waiters: string[] }).waiters, ['web-2', 'web-3'])
    await release(holder)
    for (const waiter of waiters) assert.equal((await waiter.ended).code, 0)
  })

  test('ls, show and revoke name the server but not the password', async () => {
    const holder = await hold('shown', '--label', 'web-2')
    const [ls, json, show, showJson, free] = [
      await cli.run(['ls'], { env }),
      await cli.run(['ls', '--json', 'sho'], { env }),
      await cli.run(['show', 'shown'], { env }),
      await cli.run(['show', '--json', 'shown'], { env }),
      await cli.run(['show', 'unused'], { env }),
    ]
    assert.match(ls.stdout, /^shown +\d+ +held +web-2 /m)
    const [entry, ...others] = JSON.parse(json.stdout) as Record<string, unknown>[]
    assert.deepEqual([entry?.key, entry?.label, entry?.state, others], ['shown', 'web-2', 'held', []])
    assert.match(show.stdout, new RegExp(`^store +${location()}$`, 'm'))
    assert.equal((JSON.parse(showJson.stdout) as { store: string }).store, location())
    assert.equal(free.code, 1)
    assert.ok(free.stderr.includes(`"unused" is free in namespace "default" (store: ${location()})`), free.stderr)
    const revoked = await cli.run(['revoke', 'shown'], { env })
    assert.equal(revoked.code, 0)
    const { code, stderr } = await holder.ended
    assert.equal(code, 76)
    assert.match(stderr, /it was revoked/)
    for (const { stdout, stderr } of [ls, json, show, showJson, free, revoked, holder.stderr()].map(toOutput))
      assert.doesNotMatch(stdout + stderr, SECRET)
  })

  test('revoke --force: the key is free at once, and its holder is killed', async () => {
    const holder = await hold('forced')
    const { code, stderr } = await cli.run(['revoke', '--force', '--yes', 'forced'], { env })
    assert.equal(code, 0, stderr)
    assert.equal((await cli.run(['run', ...TTL, '-n', 'forced', '--', 'true'], { env })).code, 0)
    assert.equal((await holder.ended).code, 76)
  })

  test('ls --json --watch: a line for each change', async () => {
    const lines = () => watch.stdout().split('\n').slice(0, -1)
    const watch = cli.start(['ls', '--json', '--watch', '--interval', '100ms', 'watched'], { env })
    await eventually('the initial listing is printed', () => lines().length === 1)
    const holder = await hold('watched')
    await eventually('it is held', () => lines().length === 2)
    await release(holder)
    await eventually('it is free', () => lines().length === 3)
    const counts = lines().map((line) => (JSON.parse(line) as unknown[]).length)
    assert.deepEqual(counts, [0, 1, 0])
    watch.process.kill('SIGTERM')
    assert.deepEqual([(await watch.ended).code, watch.stderr()], [143, ''])
  })

  test('a nested holdfast inherits the complete store URL', async () => {
    // The nested calls can learn the URL and its prefix only from the environment.
    const given = `${url}&prefix=nest`
    const nested = [
      'echo "$HOLDFAST_STORE" >url',
      `"$NODE" "$MAIN" ls`,
      `"$NODE" "$MAIN" run ${TTL.join(' ')} inner -- echo ran inside`,
      `"$NODE" "$MAIN" run ${TTL.join(' ')} -n outer -- true || echo "code $?"`,
      `"$NODE" "$MAIN" run inner -- true || echo "code $?"`,
    ].join('\n')
    const args = ['run', '--store', given, ...TTL, 'outer', '--', 'sh', '-c', `${nested}; cat url`]
    const { code, stdout, stderr } = await cli.run(args, { env: { NODE: process.execPath, MAIN } })
    assert.equal(code, 0, stderr)
    const [header, row, ...rest] = stdout.split('\n')
    assert.match(header ?? '', /^KEY /)
    assert.match(row ?? '', /^outer +\d+ +held /)
    // The last call fails because the default TTL exceeds the inherited max-ttl.
    assert.deepEqual(rest, ['ran inside', 'code 75', 'code 64', given, ''])
    assert.match(stderr, /--ttl must be between .* and 9s on redis/)
    assert.doesNotMatch(stderr, SECRET)
  })

  test('--no-inherit-store hides the URL from the command', async () => {
    const args = [
      'run',
      ...TTL,
      '--no-inherit-store',
      'k',
      '--',
      'sh',
      '-c',
      'env | grep -c s3cret; echo $HOLDFAST_STORE',
    ]
    const { stdout } = await cli.run(args, { env })
    assert.equal(stdout, '0\nrefuse:\n')
  })

  test('clients with different keyPrefix options exclude each other, and ls shows both', async () => {
    const library = CLIENTS.find(({ name }) => name === 'ioredis 6')
    assert.ok(library)
    const open = async (keyPrefix: string) => {
      const client = await library.open({ port: server.port, password: PASSWORD, also: { keyPrefix } })
      const leases = createLeases(redisStore(client, { maxTtlMs: MAX_TTL_MS, prefix: 'holdfast' }), {
        ttlMs: MAX_TTL_MS,
        label: keyPrefix,
      })
      return {
        leases,
        close: async () => {
          await leases.close()
          library.close(client)
        },
      }
    }
    const [a, b] = [await open('a:'), await open('b:')]
    try {
      const one = await a.leases.acquire('one')
      const two = await b.leases.acquire('two')
      assert.equal(await b.leases.tryAcquire('one'), null)
      assert.equal(await a.leases.tryAcquire('two'), null)
      const { stdout } = await cli.run(['ls', '--json'], { env })
      const seen = (JSON.parse(stdout) as { key: string; label: string }[]).map(({ key, label }) => [key, label])
      assert.deepEqual(seen, [
        ['one', 'a:'],
        ['two', 'b:'],
      ])
      assert.equal((await cli.run(['run', ...TTL, '-n', 'one', '--', 'true'], { env })).code, 75)
      await Promise.all([one.release(), two.release()])
    } finally {
      await Promise.all([a.close(), b.close()])
    }
  })

  test('databases and prefixes are isolated', async () => {
    const holder = await hold('apart')
    const inDatabase = `${server.url({ database: 3 })}?max-ttl=9s`
    const other = await cli.run(['show', '--store', inDatabase, 'apart'])
    assert.equal(other.code, 1, other.stderr)
    assert.ok(other.stderr.includes(`(store: ${location()}, database 3)`), other.stderr)
    assert.equal((await cli.run(['show', '--store', `${url}&prefix=p`, 'apart'])).code, 1)
    // A masked URL would look complete.
    assert.ok(other.stderr.includes('holdfast run --store YOUR_STORE_URL apart'), other.stderr)
    await release(holder)
  })

  test("rediss:// connects only if the server's CA is trusted", async () => {
    writeFileSync(join(cli.directory, 'ca.pem'), server.ca ?? '')
    const secure = `${server.url({ tls: true })}?max-ttl=9s`
    // A relative CA path must still work for a nested call in another directory.
    const nested = `cd / && "$NODE" "$MAIN" run ${TTL.join(' ')} inner -- echo nested`
    const trusting = ['run', '--store', `${secure}&ca=ca.pem`, ...TTL, 'tls', '--', 'sh', '-c', nested]
    const { code, stdout, stderr } = await cli.run(trusting, { env: { NODE: process.execPath, MAIN } })
    assert.deepEqual([code, stdout, stderr], [0, 'nested\n', ''])
    const untrusted = await cli.run(['run', '--store', secure, ...TTL, 'tls', '--', 'true'])
    assert.equal(untrusted.code, 69)
    assert.match(untrusted.stderr, ONE_LINE)
    assert.match(untrusted.stderr, new RegExp(`redis at localhost:${server.tlsPort} .*certificate`))
    const unread = await cli.run(['ls', '--store', `${secure}&ca=no.pem`])
    assert.equal(unread.code, 64)
    assert.match(unread.stderr, /^holdfast: cannot read \S+no\.pem \(ENOENT\).* ca parameter.*\n$/)
    for (const { stderr } of [untrusted, unread]) assert.doesNotMatch(stderr, SECRET)
  })

  test('after kill -9 the watchdog kills the command, and the key is free when the TTL expires', async () => {
    const key = 'orphan'
    const holder = cli.start(['run', ...TTL, key, '--', 'sh', '-c', 'echo pid $$; exec sleep 300'], { env })
    const [, pid] = await holder.waitForOutput(/^pid (\d+)$/m)
    holder.process.kill('SIGKILL')
    await holder.exited
    const killedAt = performance.now()
    await eventually('the command is dead', () => !alive(Number(pid)))
    const next = await cli.run(['run', ...TTL, key, '--', 'true'], { env })
    const freeAfter = performance.now() - killedAt
    assert.equal(next.code, 0, next.stderr)
    // Redis cannot detect the holder's death, so the remaining TTL must pass.
    assert.ok(freeAfter > MAX_TTL_MS / 2, `${freeAfter} ms`)
  })
})

const toOutput = (result: string | { readonly stdout: string; readonly stderr: string }) =>
  typeof result === 'string' ? { stdout: '', stderr: result } : result
