/** How the CLI selects a Redis driver and suppresses its output. */
import assert from 'node:assert/strict'
import { mkdirSync, readFileSync, rmSync, symlinkSync, writeFileSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { after, before, describe, test } from 'node:test'
import { cliFixture, ONE_LINE } from '../../support/cli/fixture.js'
import { cliBeside, ROOT } from '../../support/host/packaging.js'
import { type RedisServer, redisServer } from '../../support/servers/redis.js'

const cli = cliFixture()
const TRUSTING = ['run', '--trust-restart', '--quiet']

const installed = (name: string, packages: Record<string, string>) => cliBeside(join(cli.directory, name), packages)

/** A preload script that records which third-party packages were loaded, by their real directories. */
const watcher = join(cli.directory, 'watcher.cjs')
writeFileSync(
  watcher,
  `process.on('exit', () => {
    const names = Object.keys(require.cache).flatMap((file) =>
      file.split('/cli/drivers/')[1] ?? file.split('/node_modules/')[1]?.split('/')[0] ?? [])
    require('node:fs').writeFileSync(process.env.LOADED, [...new Set(names)].join(' '))
  })`,
)
const loadedBy = async (main: string, args: readonly string[], env: NodeJS.ProcessEnv): Promise<string[]> => {
  const LOADED = join(cli.directory, 'loaded')
  rmSync(LOADED, { force: true })
  const watched = { ...env, LOADED }
  const { code, stderr } = await cli.spawn(process.execPath, ['--require', watcher, main, ...args], { env: watched })
    .ended
  assert.deepEqual([code, stderr], [0, ''])
  return readFileSync(LOADED, 'utf8').split(' ')
}

describe('the Redis driver', () => {
  let server: RedisServer
  let strict: RedisServer
  let env: NodeJS.ProcessEnv
  before(async () => {
    server = await redisServer()
    env = { HOLDFAST_STORE: server.url() }
    // This server requires a client certificate. The tests reuse the server's own.
    strict = await redisServer({ tls: true, password: 'a@b', args: ['--tls-auth-clients', 'yes'] })
  })
  after(() => Promise.all([server.end(), strict.end()]))

  for (const [name, packages, expected] of [
    ['both', { ioredis: 'ioredis', redis: 'redis' }, 'ioredis'],
    ['ioredis-5', { ioredis: 'ioredis-5' }, 'ioredis-5'],
    ['redis-5', { redis: 'redis-5' }, 'redis-5'],
    ['redis-6', { redis: 'redis' }, 'redis'],
  ] as const) {
    test(`${name}: loads only ${expected}, installed beside holdfast`, async () => {
      const loaded = await loadedBy(installed(name, packages), [...TRUSTING, 'k', '--', 'true'], env)
      assert.ok(loaded.includes(expected), loaded.join(' '))
      const others = ['ioredis.js', 'ioredis', 'ioredis-5', 'redis', 'redis-5', 'better-sqlite3'].filter(
        (each) => each !== expected,
      )
      assert.deepEqual(
        loaded.filter((each) => others.includes(each)),
        [],
      )
    })
  }

  for (const [name, packages] of [
    ['ioredis 5', { ioredis: 'ioredis-5' }],
    ['bundled ioredis', {}],
    ['node-redis 5', { redis: 'redis-5' }],
    ['node-redis 6', { redis: 'redis' }],
  ] as const) {
    test(`${name}: supports a TLS client certificate, a password and a database`, async () => {
      const main = installed(`tls-${name}`, packages)
      const files = dirname(strict.directory)
      const url = strict.url({ tls: true, database: 2 })
      const trusting = `${url}?ca=${files}/ca.crt`
      const certified = `${trusting}&cert=${files}/server.crt&key=${files}/server.key`
      const use = (store: string) =>
        cli.spawn(process.execPath, [main, ...TRUSTING, '-n', 'k', '--', 'echo', 'ran'], {
          env: { HOLDFAST_STORE: store },
        }).ended
      const { code, stdout, stderr } = await use(certified)
      assert.deepEqual([code, stdout, stderr], [0, 'ran\n', ''])
      for (const [store, message] of [
        [url, /self-signed certificate/],
        [trusting, /redis at localhost:/],
        [certified.replace('a%40b', 'wrong'), /WRONGPASS/],
      ] as const) {
        const refused = await use(store)
        assert.equal(refused.code, 69, refused.stderr)
        assert.match(refused.stderr, ONE_LINE)
        assert.match(refused.stderr, message)
      }
    })
  }

  test('is not loaded for a SQLite store', async () => {
    const main = installed('file', { ioredis: 'ioredis', redis: 'redis', 'better-sqlite3': 'better-sqlite3' })
    const loaded = await loadedBy(main, ['run', 'k', '--', 'true'], {})
    assert.deepEqual(
      loaded.filter((each) => /redis|pg|mysql/.test(each)),
      [],
    )
  })

  test('uses the bundled driver if none is installed, and does not search the working directory', async () => {
    const main = installed('none', {})
    const here = join(cli.directory, 'current')
    for (const name of ['ioredis', 'redis']) {
      const directory = join(here, 'node_modules', name)
      mkdirSync(directory, { recursive: true })
      writeFileSync(join(directory, 'package.json'), '{ "version": "9.9.9", "main": "main.js" }')
      writeFileSync(join(directory, 'main.js'), "require('node:fs').writeFileSync('ran', '')")
    }
    const { code, stderr } = await cli.spawn(process.execPath, [main, ...TRUSTING, 'k', '--', 'true'], {
      env,
      cwd: here,
    }).ended
    assert.deepEqual([code, stderr], [0, ''])
    assert.throws(() => readFileSync(join(here, 'ran')))
  })

  test('skips an installed driver that is too old', async () => {
    const main = installed('old', {})
    const modules = join(dirname(main), '../../../..')
    mkdirSync(join(modules, 'ioredis'))
    writeFileSync(join(modules, 'ioredis/package.json'), '{ "version": "4.28.5" }')
    assert.ok((await loadedBy(main, ['ls', '--json'], env)).includes('ioredis.js'))
    symlinkSync(join(ROOT, 'node_modules/redis'), join(modules, 'redis'))
    assert.ok((await loadedBy(main, ['ls', '--json'], env)).includes('redis'))
  })

  describe('prints nothing', () => {
    /** Makes ioredis warn about an unneeded password and log every command that it sends. */
    const unneeded = () => ({ HOLDFAST_STORE: server.url({ password: 'unneeded' }), DEBUG: '*' })
    for (const library of ['ioredis', 'ioredis-5'] as const) {
      const packages = library === 'ioredis' ? {} : { ioredis: library }
      test(`${library}: a password that is not needed, DEBUG=*`, async () => {
        const main = installed(`quiet-${library}`, packages)
        for (const [args, output] of [
          [[...TRUSTING, 'k', '--', 'sh', '-c', 'echo "$DEBUG"'], '*\n'],
          [['ls', '--json'], '[]\n'],
        ] as const) {
          const { code, stdout, stderr } = await cli.spawn(process.execPath, [main, ...args], { env: unneeded() }).ended
          assert.deepEqual([code, stdout, stderr], [0, output, ''])
        }
      })

      test(`control: ${library} prints output when used directly`, async () => {
        const script = `const { Redis } = require('${join(ROOT, 'node_modules', library)}')
          const redis = new Redis(process.env.HOLDFAST_STORE)
          redis.on('error', () => {}).on('ready', () => process.exit(0))`
        const { stderr } = await cli.spawn(process.execPath, ['-e', script], { env: unneeded() }).ended
        assert.match(stderr, /unneeded/, 'DEBUG shows the password')
        // The newer version uses RESP3, which has no such warning.
        if (library === 'ioredis-5') assert.match(stderr, /does not require a password/)
      })
    }
  })
})
