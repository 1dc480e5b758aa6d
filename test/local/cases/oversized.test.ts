/** Thrown values, records, names and files of any size, each in a process with a heap of 256 MB. */
import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { statSync, truncateSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { after, describe, test } from 'node:test'
import { rootCertificates } from 'node:tls'
import { fileURLToPath } from 'node:url'
import { CliFixture, MAIN } from '../../support/cli/fixture.js'
import { LINUX_ONLY } from '../../support/host/platform.js'

// `cliFixture()` would end the processes of concurrent tests.
const cli = new CliFixture()
after(() => cli.end())
const CHILD = fileURLToPath(new URL('../../support/children/oversized.js', import.meta.url))
const env = { NODE_OPTIONS: '--max-old-space-size=256' }
/** Ends a process that takes quadratic time, or serves although it should have refused. */
const LIMIT = { timeout: 40_000, killSignal: 'SIGKILL' } as const
const node = (...args: string[]) => cli.spawn(process.execPath, args, { env }, LIMIT).ended

describe('the library survives', { concurrency: 2 }, () => {
  for (const name of execFileSync(process.execPath, [CHILD], { encoding: 'utf8' }).trim().split('\n'))
    test(name, async () => {
      const { stdout, stderr } = await node('--expose-gc', CHILD, name)
      assert.equal(stdout, 'done\n', stderr.slice(0, 3_000))
    })
})

function fileOf(name: string, bytes: number): string {
  const path = join(cli.directory, name)
  writeFileSync(path, '')
  truncateSync(path, bytes)
  return path
}

describe('an oversized file is refused', { concurrency: 2 }, () => {
  const large = fileOf('large.prom', 300 * 2 ** 20)
  const long = join(cli.directory, 'long')
  writeFileSync(long, 'a'.repeat(20_000))
  const ls = (url: string) => ['ls', '--store', url]
  const dashboard = ['dashboard', '--store', 'sqlite:leases.db', '--listen', '127.0.0.1:0', '--password-file']
  for (const [name, args, limit] of [
    ['--password-file', [...dashboard, large], '8 KiB'],
    ['a password that no request could carry', [...dashboard, long], '8 KiB'],
    ['--metrics-file', ['run', '--metrics-file', large, 'key', '--', process.execPath, '-v'], '1 MiB'],
    ['ca on Redis', ls(`rediss://127.0.0.1:1?ca=${large}`), '32 MiB'],
    ['sentinel-password-file', ls(`redis+sentinel://127.0.0.1:1/main?sentinel-password-file=${large}`), '64 KiB'],
    ['sslrootcert', ls(`postgres://u@127.0.0.1:1/db?sslrootcert=${large}`), '32 MiB'],
    ['server-public-key', ls(`mysql://u@127.0.0.1:1/db?server-public-key=${large}`), '32 MiB'],
    ['token-file', ls(`kubernetes://ns?server=127.0.0.1:1&token-file=${large}`), '64 KiB'],
    ['kubeconfig', ls(`kubernetes://ns?kubeconfig=${large}`), '32 MiB'],
  ] as const)
    test(name, async () => {
      const { code, stderr } = await node(MAIN, ...args)
      assert.match(stderr, new RegExp(`it is larger than ${limit}`))
      assert.equal(code, 64)
      assert.equal(statSync(large).size, 300 * 2 ** 20)
    })
})

describe('a pipe', { ...LINUX_ONLY, concurrency: 2 }, () => {
  const bash = (script: string) => cli.spawn('bash', ['-c', script, process.execPath, MAIN], { env }, LIMIT)

  test('is read only up to the limit', async () => {
    const producer = '<(head -c 100M /dev/zero && echo read to the end >&2)'
    const { code, stderr } = await bash(`"$0" "$1" ls --store rediss://127.0.0.1:1?ca=${producer}`).ended
    assert.match(stderr, /it is larger than 32 MiB/)
    assert.doesNotMatch(stderr, /read to the end/)
    assert.equal(code, 64)
  })

  for (const source of ['<(printf sec; sleep 0.2; echo ret)', '/dev/stdin < <(echo secret)'])
    test(`can hold the password: ${source}`, async () => {
      const store = '--store sqlite:pipe.db'
      const serve = `exec "$0" "$1" dashboard ${store} --listen 127.0.0.1:0 --password-file ${source}`
      const running = bash(`"$0" "$1" run ${store} --wait 30s key -- true && ${serve}`)
      const [url] = await running.waitForOutput(/http:\/\/127[\d.:]+/)
      const login = (password: string) => fetch(url, { headers: { authorization: `Basic ${btoa(`u:${password}`)}` } })
      assert.deepEqual([(await login('secret')).status, (await login('sec')).status], [200, 401])
      running.process.kill()
      await running.ended
    })

  test('can hold twenty times the authorities that Node.js trusts', async () => {
    const { readParameterFile } = await import('../../../src/connect/tls-files.js')
    const [file, fifo] = ['bundle.pem', 'fifo'].map((name) => join(cli.directory, name))
    const bundle = `${rootCertificates.join('\n')}\n`.repeat(20)
    writeFileSync(file, bundle)
    execFileSync('mkfifo', [fifo])
    const writer = bash('cat bundle.pem > fifo')
    for (const path of [fifo, file]) assert.ok(readParameterFile('ca', path).toString() === bundle)
    await writer.ended
  })
})
