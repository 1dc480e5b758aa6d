/** The CLI on imitations of macOS, Windows and an image without a shell. */
import assert from 'node:assert/strict'
import { existsSync, readdirSync, readlinkSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { alive, eventually, isolatedLinuxTest, MAIN } from '../../support/cli/fixture.js'
import { IMITATIONS, WITHOUT_SHELL } from '../../support/host/platform.js'

const onWindows = { env: IMITATIONS.Windows }
const withoutShell = { env: WITHOUT_SHELL }

isolatedLinuxTest('on Windows, run, cron and elect name their replacement, and do not open the store', async (cli) => {
  for (const [replacement, command, ...args] of [
    ['leases.run()', 'run', 'k'],
    ['schedule()', 'cron', 'k', '@daily'],
    ['leases.elect()', 'elect', 'k'],
  ]) {
    const { code, stdout, stderr } = await cli.run([command, ...args, '--', 'echo', 'ran'], onWindows)
    assert.deepEqual([code, stdout, existsSync(cli.db)], [64, '', false])
    assert.match(stderr, new RegExp(`${command} is not supported on Windows.*WSL`))
    assert.ok(stderr.includes(replacement), stderr)
  }
})

isolatedLinuxTest("on Windows, doctor ignores the lease file's mode", async (cli) => {
  const acquired = await cli.run(['acquire', '--ttl', '10s', 'k'], onWindows)
  assert.equal(acquired.code, 0, acquired.stderr)
  const { code, stdout } = await cli.run(['doctor', '--json'], onWindows)
  assert.deepEqual([code, JSON.parse(stdout).trial], [0, 'granted'])
  assert.doesNotMatch(stdout, /chmod/)
})

isolatedLinuxTest('on macOS, cron captures the output of a run, and then closes its pipes', async (cli) => {
  const pipes = 'readlink /proc/self/fd/1 /proc/self/fd/2'
  const cron = cli.start(['cron', '--prefix-output', 'k', '* * * * * *', '-c', pipes], { env: IMITATIONS.macOS })
  const [, pipe] = await cron.waitForOutput(/^\W*k\W*? (socket:.*|\/.*)\n/m)
  const isThatPipe = (fd: string) => {
    try {
      return readlinkSync(`/proc/${cron.pid}/fd/${fd}`) === pipe
    } catch {
      return false
    }
  }
  await eventually(`${pipe} is closed`, () => !readdirSync(`/proc/${cron.pid}/fd`).some(isThatPipe))
  cron.process.kill('SIGTERM')
  await cron.ended
})

isolatedLinuxTest('without /bin/sh, run says that only the backup is missing, and the watchdog works', async (cli) => {
  const run = cli.start(['run', '--ttl', '1m', 'k', '--', 'sh', '-c', 'echo pid $$; exec sleep 300'], withoutShell)
  const [, pid] = await run.waitForOutput(/^pid (\d+)$/m)
  const [message] = await run.waitForOutput(/could not start.*\n/)
  assert.match(message, /backup watchdog.*\/bin\/sh.*ENOENT/)
  run.process.kill('SIGKILL')
  await eventually('the command is dead', () => !alive(Number(pid)))
  assert.equal((await run.ended).stderr.match(/could not start/g).length, 1)
})

/** Returns what the process has printed on stderr by the time that its output matches. */
async function stderrUntil(running, pattern: RegExp): Promise<string> {
  await running.waitForOutput(pattern)
  running.process.kill('SIGTERM')
  return (await running.ended).stderr
}

isolatedLinuxTest('without /bin/sh, cron runs a program, and mentions the backup only once', async (cli) => {
  const cron = cli.start(['cron', `--store=sqlite:${cli.db}`, 'k', '* * * * * *', '--', 'echo', 'ran'], withoutShell)
  const stderr = await stderrUntil(cron, /(?:ran\n){3}/)
  assert.equal(stderr.match(/could not start the backup/g).length, 1, stderr)
})

isolatedLinuxTest('without /bin/sh, hooks and a crontab are refused, also in a dry run', async (cli) => {
  writeFileSync(join(cli.directory, 'plain'), '@yearly echo one\n@yearly echo two\n')
  writeFileSync(join(cli.directory, 'bash'), 'SHELL=/bin/bash\n@yearly echo one\n')
  const cron = (...args) => cli.run(['cron', `--store=sqlite:${cli.db}`, ...args], withoutShell)
  for (const args of [
    ['--on-failure=true', 'k', '@yearly', '--', 'true'],
    ['--on-success=true', 'k', '@yearly', '--', 'true'],
    ['--file=plain'],
    ['--file=bash', '--chdir=/'],
  ])
    for (const flags of [[], ['--dry-run']]) {
      const { code, stderr } = await cron(...flags, ...args)
      assert.match(`${code} ${stderr}`, /^64 holdfast: .* needs the shell \/bin\/sh, .*Install it.*\n$/)
    }
  assert.equal((await cron('--file=bash', '--dry-run')).code, 0)
  assert.equal((await cli.run(['cron', '--file=plain', '--dry-run'], onWindows)).code, 0)
})

isolatedLinuxTest('without /bin/sh, -c exits with 127 and says why, and a standby warns early', async (cli) => {
  for (const args of [
    ['run', 'k'],
    ['cron', 'k', '@yearly'],
  ]) {
    const { code, stderr } = await cli.run([...args, '-c', 'true'], withoutShell)
    assert.equal(code, 127, stderr)
    assert.match(stderr, /this system has no \/bin\/sh.*give a program after --/)
  }
  assert.equal((await cli.run(['acquire', '--ttl', '10m', 'k'])).code, 0)
  const standby = cli.start(['elect', 'k', '-c', 'true'], withoutShell)
  assert.match(await stderrUntil(standby, /HOLDFAST_NO_SHELL/), /the command will fail/)
})

isolatedLinuxTest('without /bin/sh, a command that fails to start at once does not kill the caller', async (cli) => {
  const args = ['-c', '"$@"; echo "status $?"', 'sh', process.execPath, MAIN, 'run', 'k', '--', '/dev/null/job']
  const { stdout, stderr } = await cli.spawn('sh', args, withoutShell).ended
  assert.equal(stdout, 'status 127\n', stderr)
})

isolatedLinuxTest('on macOS, run does not warn that /proc is missing', async (cli) => {
  const { code, stderr } = await cli.run(['run', 'k', '--', 'true'], { env: IMITATIONS.macOS })
  assert.deepEqual([code, stderr], [0, ''])
})
