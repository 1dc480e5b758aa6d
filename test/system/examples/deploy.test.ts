/** Runs `examples/deploy.sh` unmodified. */
import assert from 'node:assert/strict'
import { existsSync, mkdirSync, readFileSync, writeFileSync } from 'node:fs'
import { delimiter, join } from 'node:path'
import { test } from 'node:test'
import { exampleText } from '../../support/cli/example-host.js'
import { cliFixture, eventually, MAIN } from '../../support/cli/fixture.js'

const cli = cliFixture()

/** Creates a directory with the script, the two programs that it calls, and holdfast in PATH. */
function createSite(name: string, migrate: string, script = exampleText('deploy.sh')) {
  const directory = join(cli.directory, name)
  mkdirSync(join(directory, 'bin'), { recursive: true })
  const program = (path: string, text: string) => writeFileSync(join(directory, path), text, { mode: 0o755 })
  program('deploy.sh', script)
  program('bin/holdfast', `#!/bin/sh\nexec "${process.execPath}" "${MAIN}" "$@"\n`)
  program('migrate', `#!/bin/sh\n${migrate}\n`)
  program('restart', '#!/bin/sh\necho "restart $1" >> log\n')
  const store = `sqlite:${join(directory, 'leases.db')}`
  const env = { HOLDFAST_STORE: store, PATH: `${join(directory, 'bin')}${delimiter}${process.env.PATH}` }
  return {
    store,
    log: () => (existsSync(join(directory, 'log')) ? readFileSync(join(directory, 'log'), 'utf8') : ''),
    write: (file: string) => writeFileSync(join(directory, file), ''),
    deploy: (release: string) => cli.spawn('./deploy.sh', [release], { cwd: directory, env }),
  }
}

/** An idempotent migration. Its first run waits for the file `go`. */
const MIGRATE = `
[ ! -e applied ] || { echo "nothing to do for $1" >> log; exit 0; }
echo "begin $1" >> log
while [ ! -e go ]; do sleep 0.1; done
: > applied
echo "end $1" >> log`

test('concurrent deploys migrate one after the other', async () => {
  const site = createSite('twice', MIGRATE)
  const first = site.deploy('1.0')
  await eventually('the first migrates', () => site.log().includes('begin 1.0'), 15_000)
  const second = site.deploy('1.1')
  await second.waitForOutput(/is held by deploy of 1\.0 by/)
  assert.equal(site.log(), 'begin 1.0\n')
  site.write('go')
  assert.equal((await first.ended).code, 0)
  const { code, stdout } = await second.ended
  assert.deepEqual([code, stdout], [0, 'deploy: 1.1 is live\n'])
  const lines = site.log().trim().split('\n')
  assert.deepEqual(lines.slice(0, 2), ['begin 1.0', 'end 1.0'])
  assert.deepEqual(lines.slice(2).sort(), ['nothing to do for 1.1', 'restart 1.0', 'restart 1.1'])
})

test('control: without holdfast both migrate at once', async () => {
  const guard = /holdfast run [^\n]+\n +migrate:production -- /
  assert.match(exampleText('deploy.sh'), guard)
  const site = createSite('unguarded', MIGRATE, exampleText('deploy.sh').replace(guard, ''))
  const both = ['1.0', '1.1'].map((release) => site.deploy(release))
  await eventually('both migrate', () => site.log().includes('begin 1.0') && site.log().includes('begin 1.1'))
  site.write('go')
  for (const each of both) assert.equal((await each.ended).code, 0)
})

test('a lost lease stops the migration, and the deploy with 76', async () => {
  const site = createSite('lost', MIGRATE)
  const running = site.deploy('1.0')
  await eventually('it migrates', () => site.log().includes('begin 1.0'), 15_000)
  const revoked = await cli.run(['revoke', '--store', site.store, '--force', '--yes', 'migrate:production'])
  assert.equal(revoked.code, 0, revoked.stderr)
  const { code, stdout, stderr } = await running.ended
  assert.deepEqual([code, stdout], [76, ''])
  assert.match(stderr, /^deploy: the lease was lost during the migration; 1\.0 was not deployed/m)
  site.write('go')
  assert.equal(site.log(), 'begin 1.0\n')
})

test('a migration that fails stops the deploy with its own code', async () => {
  const site = createSite('fails', 'exit 3')
  const { code, stderr } = await site.deploy('1.0').ended
  assert.equal(code, 3)
  assert.match(stderr, /the migration failed \(3\); 1\.0 was not deployed/)
  assert.equal(site.log(), '')
})
