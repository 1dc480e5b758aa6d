/** After an internal error, `holdfast cron` must exit, or it would keep its jobs from every other host. */
import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { describe } from 'node:test'
import { alive, type CliFixture, eventually, isolatedTest, pidsIn, type Running } from '../../support/cli/fixture.js'

const CRON = ['cron', '--ttl', '4s', 'job', '* * * * * *', '--', 'sh', '-c']

/** Starts a daemon that runs a long job. On SIGURG, the daemon runs the code `fault` and then crashes. */
async function startDaemon(cli: CliFixture, fault = ''): Promise<Running> {
  const preload = join(cli.directory, 'crash.cjs')
  writeFileSync(
    preload,
    `const fail = () => { throw Error('planted') }; process.on('SIGURG', () => { ${fault}; fail() })`,
  )
  const daemon = cli.start([...CRON, 'echo pid $$; exec sleep 300'], { env: { NODE_OPTIONS: `--require ${preload}` } })
  await daemon.waitForOutput(/^pid \d+$/m)
  return daemon
}

async function assertCrashExits(cli: CliFixture, daemon: Running): Promise<void> {
  daemon.process.kill('SIGURG')
  await eventually('the daemon has exited', () => !alive(daemon.pid))
  assert.equal(await daemon.exited, 70)
  await cli.start([...CRON, 'echo took over']).waitForOutput(/^took over$/m)
  assert.deepEqual(pidsIn(daemon.stdout()).filter(alive), [])
}

describe('a crashed daemon exits, and another one runs its job', { concurrency: 3 }, () => {
  for (const [what, fault] of Object.entries({
    'the watchdog never reports its exit': "require('node:child_process').ChildProcess.prototype.emit = () => true",
    'the error cannot be printed': 'Buffer.byteLength = Buffer.from = fail',
    'the error cannot be examined': 'throw new Proxy({}, { getPrototypeOf: fail })',
    'an exit listener throws': "process.on('exit', fail)",
  }))
    isolatedTest(`if ${what}`, async (cli) => assertCrashExits(cli, await startDaemon(cli, fault)))

  isolatedTest('if no descriptor is free', async (cli) => {
    const daemon = await startDaemon(cli)
    execFileSync('prlimit', ['--pid', String(daemon.pid), '--nofile=3:3'])
    await assertCrashExits(cli, daemon)
    assert.match(daemon.stderr(), /unexpected error: /)
  })
})
