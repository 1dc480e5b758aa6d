/** The CLI under the permission model of Node.js. It runs on Redis, which needs no access to files. */
import assert from 'node:assert/strict'
import { realpathSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { after, test } from 'node:test'
import { cliFixture, MAIN } from '../../support/cli/fixture.js'
import { RESTRICTED } from '../../support/host/platform.js'
import { redisServer } from '../../support/servers/redis.js'

const cli = cliFixture()
const server = await redisServer()
after(() => server.end())

const ROOT = join(MAIN, '../../../..')
const [PROC, SPAWN] = ['--allow-fs-read=/proc', '--allow-child-process']
const READABLE = [ROOT, realpathSync(join(ROOT, 'node_modules')), cli.directory]
  .filter((path, i) => i === 0 || !path.startsWith(ROOT))
  .map((path) => `--allow-fs-read=${path}`)
const STORE = ['--quiet', '--trust-restart', '--store', `redis://127.0.0.1:${server.port}`]

function start(flags: string[], command: string, ...args: string[]) {
  return cli.spawn(process.execPath, [...RESTRICTED, ...READABLE, ...flags, MAIN, command, ...STORE, ...args])
}

test('with the documented flags, run prints no warning', async () => {
  const { code, stdout, stderr } = await start([PROC, SPAWN], 'run', 'k', '-c', 'echo ran').ended
  assert.deepEqual([code, stdout, stderr], [0, 'ran\n', ''])
})

test('an inherited descriptor does not keep the watchdog from starting', async () => {
  const node = [process.execPath, ...RESTRICTED, ...READABLE, PROC, SPAWN, MAIN, 'run', ...STORE, 'k', '-c', 'echo ran']
  const { code, stdout, stderr } = await cli.spawn('bash', ['-c', 'exec "$@" 40</dev/zero', 'bash', ...node]).ended
  assert.deepEqual([code, stdout, stderr], [0, 'ran\n', ''])
})

test('if /proc cannot be read, run warns that a descendant can outlive the lease', async () => {
  for (const flags of [[SPAWN], [SPAWN, '--allow-fs-read=/proc/self']]) {
    const { code, stdout, stderr } = await start(flags, 'run', 'k', '-c', 'echo ran').ended
    assert.deepEqual([code, stdout], [0, 'ran\n'], stderr)
    assert.match(stderr, /^holdfast: warning: .*can outlive the lease.*--allow-fs-read=\/proc.*HOLDFAST_NO_PROC]\n$/)
  }
})

test('if no process may be started, run gives that as the reason why it has no watchdog', async () => {
  const { code, stdout, stderr } = await start([PROC], 'run', 'k', '-c', 'echo ran').ended
  assert.deepEqual([code, stdout], [126, ''], stderr)
  assert.match(stderr, /watchdog could not be started: ERR_ACCESS_DENIED.*--allow-child-process/)
  assert.doesNotMatch(stderr, /process limit/)
})

test('cron does not take a program or a shell that it may not read for a missing one', async () => {
  writeFileSync(join(cli.directory, 'crontab'), '* * * * * * echo ran\n')
  for (const job of [
    ['k', '* * * * * *', '--', 'echo', 'ran'],
    ['--file', 'crontab'],
  ]) {
    const cron = start([PROC, SPAWN], 'cron', '--on-failure', 'true', ...job)
    await cron.waitForOutput(/^ran$/m)
    cron.process.kill('SIGTERM')
    assert.doesNotMatch((await cron.ended).stderr, /needs the shell/)
  }
})
