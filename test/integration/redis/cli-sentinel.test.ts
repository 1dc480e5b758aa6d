/** The CLI and the library on a password-protected Sentinel deployment. */

import assert from 'node:assert/strict'
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { after, before, describe, test } from 'node:test'
import { createLeases } from '../../../src/index.js'
import { redisStore } from '../../../src/stores/redis.js'
import { cliFixture } from '../../support/cli/fixture.js'
import { type SentinelSet, sentinelSet } from '../../support/servers/redis-sentinel.js'
import { SENTINEL_CLIENTS } from '../../support/servers/redis-sentinel-clients.js'

const cli = cliFixture()
const PASSWORD = 'geheim@1/2'
const SENTINEL_PASSWORD = 'geheim-3'

describe('redis+sentinel://', () => {
  let set: SentinelSet
  let hosts: string
  let file: string
  before(async () => {
    set = await sentinelSet({ password: PASSWORD, sentinelPassword: SENTINEL_PASSWORD, downAfterMs: 30_000 })
    hosts = set.addresses.map(({ host, port }) => `${host}:${port}`).join(',')
    file = join(cli.folder, 'sentinel-password')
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

  test('run, and what it says of its store', async () => {
    const { code, stdout, stderr } = await run(url(), '--wait', '10s')
    assert.equal(code, 0, stderr)
    assert.match(stdout, /^\d+\n$/)
    const { stdout: shown } = await cli.run(['show', 'k'], { env: { HOLDFAST_STORE: url() } })
    assert.doesNotMatch(shown, /geheim/)
  })

  test('what is wrong is 69, or 64, without a password', async () => {
    for (const [store, code, said] of [
      [
        url({ master: 'other' }),
        69,
        /redis sentinel at .*, master "other", database 2 .*its sentinels know no master named "other"/,
      ],
      [url({ more: '' }), 69, /none of its sentinels names the master .*it wants a password \(NOAUTH/],
      [
        url({ login: ':geheim@' }),
        69,
        /the user name or the password is wrong \(WRONGPASS .*at the master 127\.0\.0\.1:/,
      ],
      [
        url({ more: '&sentinel-password-file=/nowhere/geheim-not' }),
        64,
        /cannot read \/nowhere\/.* \(ENOENT\), .*sentinel-password-file=/,
      ],
    ] as const) {
      const { code: was, stderr } = await run(store, '-n')
      assert.equal(was, code, stderr)
      assert.match(stderr, said)
      assert.doesNotMatch(stderr.replace('geheim-not', ''), /geheim/)
    }
  })

  const login = { password: PASSWORD, sentinelPassword: SENTINEL_PASSWORD }
  const nobody = [1, 2].map((port) => ({ host: '127.0.0.1', port }))

  for (const library of SENTINEL_CLIENTS.filter(({ name }) => name.endsWith('6'))) {
    const attempt = async (options: Parameters<typeof library.open>[0]) => {
      const client = library.open(options)
      const leases = createLeases(redisStore(client, { trustRestart: true }), { ttlMs: 30_000 })
      try {
        const lease = await leases.tryAcquire('k')
        return `granted, ${await lease?.release()}`
      } catch (error) {
        assert.ok(error instanceof Error)
        assert.ok(!`${error.message}${error.stack}${error.cause}`.includes('geheim'), 'it shows a password')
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
      assert.match(await attempt({ ...right, master: 'other' }), /its sentinels know no master named "other"/)
      assert.match(
        await attempt({ ...right, sentinels: nobody }),
        /^redis sentinel at 127\.0\.0\.1:1,127\.0\.0\.1:2, master "mymaster" .*none of its sentinels names the master \(127\.0\.0\.1:1: .*ECONNREFUSED.*; 127\.0\.0\.1:2: /,
      )
      assert.match(
        await attempt({ ...right, sentinelPassword: 'wrong' }),
        /none of its sentinels .*the user name or the password is wrong \(WRONGPASS/,
      )
      const { sentinelPassword: _, ...without } = right
      assert.match(await attempt(without), /none of its sentinels .*it wants a password \(NOAUTH/)
      assert.match(
        await attempt({ ...right, password: 'wrong' }),
        /refused: the user name or the password is wrong \(WRONGPASS .*at the master 127\.0\.0\.1:\d+/,
      )
      assert.match(
        await attempt({ ...right, map: () => ({ host: '127.0.0.1', port: 1 }) }),
        /ECONNREFUSED.*at the master 127\.0\.0\.1:1$/,
      )
    })
  }
})
