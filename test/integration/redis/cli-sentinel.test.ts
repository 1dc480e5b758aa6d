/** The CLI and the library on a password-protected Sentinel deployment. */

import assert from 'node:assert/strict'
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { after, before, describe, test } from 'node:test'
import { freePort } from '../../../lab/torture/servers/ports.js'
import { type SentinelSet, sentinelSet } from '../../../lab/torture/servers/redis-sentinel.js'
import { createLeases } from '../../../src/index.js'
import { redisStore } from '../../../src/stores/redis.js'
import { cliFixture } from '../../support/cli/fixture.js'
import { SENTINEL_CLIENTS } from '../../support/servers/redis-sentinel-clients.js'

const cli = cliFixture()
const PASSWORD = 's3cret@1/2'
const SENTINEL_PASSWORD = 's3cret-3'
const closedAddress = async () => ({ host: '127.0.0.1', port: await freePort() })

describe('redis+sentinel://', () => {
  let set: SentinelSet
  let hosts: string
  let file: string
  before(async () => {
    set = await sentinelSet({ password: PASSWORD, sentinelPassword: SENTINEL_PASSWORD, downAfterMs: 30_000 })
    hosts = set.addresses.map(({ host, port }) => `${host}:${port}`).join(',')
    file = join(cli.directory, 'sentinel-password')
    writeFileSync(file, `${SENTINEL_PASSWORD}\n`)
  })
  after(() => set.end())

  const url = (how: { login?: string; master?: string; more?: string } = {}) => {
    const {
      login = `:${encodeURIComponent(PASSWORD)}@`,
      master = 'mymaster',
      more = `&sentinel-password-file=${file}`,
    } = how
    return `redis+sentinel://${login}${hosts}/${master}/2?max-ttl=30s&wait-replicas=1${more}`
  }
  const run = (store: string, ...args: string[]) =>
    cli.run(['run', '--ttl', '30s', '--trust-restart', ...args, 'k', '--', 'sh', '-c', 'echo $HOLDFAST_FENCE'], {
      env: { HOLDFAST_STORE: store },
    })

  test('run works, and show does not reveal the password', async () => {
    const { code, stdout, stderr } = await run(url(), '--wait', '10s')
    assert.equal(code, 0, stderr)
    assert.match(stdout, /^\d+\n$/)
    const { stdout: shown } = await cli.run(['show', 'k'], { env: { HOLDFAST_STORE: url() } })
    assert.doesNotMatch(shown, /s3cret/)
  })

  test('errors exit with 69 or 64 and do not reveal the password', async () => {
    for (const [store, code, message] of [
      [url({ master: 'other' }), 69, /redis sentinel at .*, master "other", database 2 .*unknown master "other"/],
      [url({ more: '' }), 69, /from any sentinel .*authentication failed.*sentinel-password-file.*\(NOAUTH/],
      [
        url({ more: '&sentinel-password-file=/dev/null' }),
        69,
        /authentication failed.*sentinel-password-file.*not empty/,
      ],
      [url({ login: ':s3cret@' }), 69, /authentication failed.*\(WRONGPASS .*at the master 127\.0\.0\.1:/],
      [
        url({ more: '&sentinel-password-file=/nowhere/s3cret-not' }),
        64,
        /cannot read \/nowhere\/.* \(ENOENT\).*sentinel-password-file/,
      ],
    ] as const) {
      const { code: exitCode, stderr } = await run(store, '-n')
      assert.equal(exitCode, code, stderr)
      assert.match(stderr, message)
      assert.doesNotMatch(stderr.replace('s3cret-not', ''), /s3cret/)
    }
  })

  const login = { password: PASSWORD, sentinelPassword: SENTINEL_PASSWORD }

  for (const library of SENTINEL_CLIENTS.filter(({ name }) => name.endsWith('6'))) {
    const attempt = async (options: Parameters<typeof library.open>[0]) => {
      const client = library.open(options)
      const leases = createLeases(redisStore(client, { trustRestart: true }), { ttlMs: 30_000 })
      try {
        const lease = await leases.tryAcquire('k')
        return `granted, ${await lease?.release()}`
      } catch (error) {
        assert.ok(error instanceof Error)
        assert.ok(!`${error.message}${error.stack}${error.cause}`.includes('s3cret'), 'it shows a password')
        return error.message
      } finally {
        await leases.close()
        library.close(client)
      }
    }

    test(`${library.name}: errors name their cause and no password`, async () => {
      const right = { ...login, sentinels: set.addresses }
      assert.equal(await attempt(right), 'granted, released')
      assert.equal(await attempt({ ...right, database: 3 }), 'granted, released')
      assert.match(await attempt({ ...right, master: 'other' }), /unknown master "other"/)
      const sentinels = [await closedAddress(), await closedAddress()].sort((a, b) => a.port - b.port)
      const [first, second] = sentinels.map(({ host, port }) => `${host}:${port}`)
      const unreachable = await attempt({ ...right, sentinels })
      assert.ok(unreachable.includes(`redis sentinel at ${first},${second}, master "mymaster"`), unreachable)
      assert.match(unreachable, new RegExp(`\\(${first}: .*ECONNREFUSED.*; ${second}: `))
      assert.match(
        await attempt({ ...right, sentinelPassword: 'wrong' }),
        /from any sentinel .*authentication failed.*sentinel-password-file.*sentinelPassword.*\(WRONGPASS/,
      )
      const { sentinelPassword: _, ...without } = right
      assert.match(await attempt(without), /from any sentinel .*authentication failed.*\(NOAUTH/)
      assert.match(
        await attempt({ ...right, password: 'wrong' }),
        /authentication failed.*\(WRONGPASS .*at the master 127\.0\.0\.1:\d+/,
      )
      const closed = await closedAddress()
      assert.match(
        await attempt({ ...right, map: () => closed }),
        new RegExp(`ECONNREFUSED.*master 127.0.0.1:${closed.port}`),
      )
    })
  }
})
