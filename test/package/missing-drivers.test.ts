/** The advice for a missing driver, which differs between the CLI, the executable and an application. */
import assert from 'node:assert/strict'
import { cpSync, renameSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { after, test } from 'node:test'
import { notInExecutable } from '../../src/runtime/executable.js'
import { CliFixture } from '../support/cli/fixture.js'
import { ROOT } from '../support/host/packaging.js'

const at = new CliFixture()
after(() => at.end())
for (const path of ['package.json', 'dist/bundle'])
  cpSync(join(ROOT, path), join(at.directory, path), { recursive: true })
cpSync(join(ROOT, 'node_modules/croner'), join(at.directory, 'node_modules/croner'), { recursive: true })
writeFileSync(join(at.directory, 'kubeconfig'), '')

const node = (...args: string[]) => at.spawn(process.execPath, ['--no-experimental-sqlite', ...args]).ended
const cli = (...args: string[]) => node('dist/bundle/cli/main.js', ...args)
const URLS = {
  mongodb: 'mongodb://127.0.0.1:1/app',
  '@aws-sdk/client-dynamodb': 'dynamodb://leases?endpoint=http://127.0.0.1:1',
  '@kubernetes/client-node': 'kubernetes://n?kubeconfig=kubeconfig',
}

test('an application is told to install or register the driver', async () => {
  const program = `import { connect } from './dist/bundle/lib/connect.js'
    for (const url of process.argv.slice(2)) await connect(url).catch((error) => console.log(error.message))`
  writeFileSync(join(at.directory, 'app.mjs'), program)
  const { stdout, stderr } = await node('app.mjs', ...Object.values(URLS))
  const lines = stdout.split('\n')
  for (const [index, name] of Object.keys(URLS).entries())
    assert.match(lines[index] ?? '', RegExp(`npm install ${name}.*registerDrivers\\(\\{ '?${name}`), stdout + stderr)
})

test('a missing driver is a StoreError with a code, on either thread, and the CLI exits with 69', async (t) => {
  // A traced build lacks the bundled drivers.
  const drivers = join(at.directory, 'dist/bundle/cli/drivers')
  renameSync(drivers, `${drivers}.absent`)
  t.after(() => renameSync(`${drivers}.absent`, drivers))
  const urls = [...Object.values(URLS), 'redis://127.0.0.1:1', 'postgres://127.0.0.1:1/a', 'mysql://127.0.0.1:1/a']
  // SQLite loads its driver at the first call, which reports that error as its cause.
  const program = `import { connect } from './dist/bundle/lib/connect.js'
    import { StoreError } from './dist/bundle/lib/index.js'
    const report = (error) => console.log(error instanceof StoreError, error.code)
    for (const heartbeat of ['event-loop', 'thread']) {
      for (const url of process.argv.slice(2)) await connect(url, { heartbeat }).catch(report)
      const leases = await connect('sqlite:leases.db', { heartbeat })
      await leases.tryAcquire('k').catch((error) => report(error.cause))
      await leases.close()
    }`
  writeFileSync(join(at.directory, 'codes.mjs'), program)
  const { stdout, stderr } = await node('codes.mjs', ...urls)
  assert.equal(stdout, 'true ERR_LEASE_UNSUPPORTED\n'.repeat(2 * (urls.length + 1)), stderr)
  for (const url of urls) assert.equal((await cli('run', '--store', url, 'k', '--', 'true')).code, 69, url)
})

test('the CLI does not mention registerDrivers()', async () => {
  const { stderr } = await cli('ls', '--store', URLS.mongodb)
  assert.match(stderr, /npm install mongodb/)
  assert.doesNotMatch(stderr, /registerDrivers|bundl/i)
})

test('without a SQLite driver, the CLI suggests another store and does not mention bundles', async () => {
  const { code, stderr } = await cli('run', 'k', '--', 'true')
  assert.equal(code, 69, stderr)
  assert.match(stderr, /npm install better-sqlite3.*--store/)
  assert.doesNotMatch(stderr, /bundl/i)
})

test('the executable says where the tarball comes from', () => {
  assert.match(notInExecutable('torture'), /"npm pack".*"npm install --global \.\/holdfast-/)
})
