/** The command on the master that Sentinel names. */
import assert from 'node:assert/strict'
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { after, before, describe, test } from 'node:test'
import { bench } from '../../support/cli.js'
import { type SentinelSet, sentinelSet } from '../../support/servers/redis-sentinel.js'

const cli = bench()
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
})
