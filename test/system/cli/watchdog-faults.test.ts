/** The watchdog under repeated or combined faults. */
import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { copyFileSync, existsSync, rmSync } from 'node:fs'
import { join } from 'node:path'
import { describe } from 'node:test'
import { setTimeout as delay } from 'node:timers/promises'
import {
  alive,
  type CliFixture,
  eventually,
  isolatedTest,
  lastTick,
  MAIN,
  pidsIn,
  START_MS,
  ticker,
} from '../../support/cli/fixture.js'
import { killHelper, waitForHelper, waitForRegistration } from '../../support/cli/run-losses.js'
import { privileged } from '../../support/sqlite/hosts.js'

describe('the watchdog under additional faults', { concurrency: 3 }, () => {
  isolatedTest('repeatedly killing the watchdog does not disturb the command', async (cli) => {
    const runner = cli.start(
      ['run', '--quiet', '--ttl', '8s', 'again', '--', 'sh', '-c', "trap 'echo got TERM' TERM; echo up; read line"],
      {
        stdin: 'open',
      },
    )
    await runner.waitForOutput(/up/)
    for (let death = 0; death < 6; death++) await killHelper(runner.pid, 'watchdog')
    // Outlast every deadline sent to an earlier watchdog, in case one is still running.
    await delay(10_000)
    runner.process.stdin?.end('end\n')
    const { code, stdout, stderr } = await runner.ended
    assert.deepEqual([code, stdout, stderr], [0, 'up\n', ''])
  })

  isolatedTest(
    'without /proc, a command that ignores TERM is killed when holdfast is stopped',
    async (cli) => {
      const file = join(cli.directory, 'unseen')
      // holdfast ignores a /proc that belongs to another PID namespace.
      const args = [
        '--pid',
        '--fork',
        process.execPath,
        MAIN,
        'run',
        '--ttl',
        '4s',
        'unseen',
        '--',
        'sh',
        '-c',
        ticker(file),
      ]
      const outer = cli.spawn('unshare', args)
      await eventually('it ticks', () => lastTick(file) > 0, START_MS)
      const holdfast = Number(execFileSync('pgrep', ['-P', String(outer.pid)], { encoding: 'utf8' }))
      process.kill(holdfast, 'SIGSTOP')
      const stopped = Date.now()
      await delay(4_500)
      assert.ok(lastTick(file) < stopped + 4_000, `${lastTick(file) - stopped} ms`)
      process.kill(holdfast, 'SIGCONT')
      assert.equal((await outer.ended).code, 76)
    },
    privileged,
  )

  isolatedTest('the backup watchdog kills the group itself if the Node.js binary is missing', async (cli) => {
    const node = join(cli.directory, 'node')
    copyFileSync(process.execPath, node)
    const runner = cli.spawn(node, [
      MAIN,
      'run',
      '--ttl',
      '30s',
      'upgraded',
      '--',
      'sh',
      '-c',
      'echo pid $$; sleep 300 & echo pid $!; wait',
    ])
    await eventually('both processes have started', () => pidsIn(runner.stdout()).length === 2, START_MS)
    const watchdog = await waitForHelper(runner.pid, 'watchdog')
    // Without Node.js, the backup can only kill a process group whose ID holdfast has already sent.
    await waitForRegistration(cli, runner.pid)
    rmSync(node)
    for (const pid of [runner.pid, watchdog]) process.kill(pid, 'SIGKILL')
    await eventually('both are dead', () => !pidsIn(runner.stdout()).some(alive))
    await runner.ended
  })

  isolatedTest('with file descriptors exhausted, a loss still kills the command and holdfast exits', async (cli) => {
    const runner = cli.start(['run', '--ttl', '4s', 'descriptors', '--', 'sh', '-c', 'echo pid $$; exec sleep 300'])
    await runner.waitForOutput(/pid/)
    await waitForRegistration(cli, runner.pid)
    execFileSync('prlimit', ['--pid', String(runner.pid), '--nofile=3:3'])
    cli.sql("DELETE FROM holdfast_leases WHERE name = 'descriptors'")
    await eventually('it is dead', () => !pidsIn(runner.stdout()).some(alive))
    await eventually('holdfast has exited', () => !alive(runner.pid))
    await runner.ended
  })

  describe('a stalled stderr reader', () => {
    const fillStderr = 'dd if=/dev/zero of=/dev/fd/4 bs=4096 oflag=nonblock 4>&2 2>/dev/null'
    /** Runs a command whose stderr is a full pipe that is never read. */
    const stalled = (cli: CliFixture, command: string) =>
      cli.spawn(
        'sh',
        ['-c', `exec 3>&1; { ${fillStderr}; ${command} } 2>&1 >&3 | sh -c 'echo pid $$ >&3; exec sleep 60'`],
        {
          env: { NODE: process.execPath, MAIN },
        },
      )

    isolatedTest('does not prevent holdfast from exiting', async (cli) => {
      const done = join(cli.directory, 'done')
      const shell = stalled(cli, `"$NODE" "$MAIN" run k -- no-such-command; echo $? > ${done}; kill $$;`)
      await eventually('it has ended', () => existsSync(done))
      shell.process.kill('SIGKILL')
    })
  })

  isolatedTest('TSTP followed quickly by CONT leaves no process stopped', async (cli) => {
    const runner = cli.start(['run', 'in a row', '--', 'sh', '-c', 'echo up; sleep 2; echo done'])
    await runner.waitForOutput(/up/)
    runner.process.kill('SIGTSTP')
    await delay(20)
    runner.process.kill('SIGCONT')
    const { code, stdout } = await runner.ended
    assert.deepEqual([code, stdout], [0, 'up\ndone\n'])
  })

  isolatedTest('killing holdfast just after start-up frees the key before the TTL', async (cli) => {
    const runner = cli.start(['run', '--ttl', '60s', 'early', '--', 'sh', '-c', 'echo up; exec sleep 300'])
    await runner.waitForOutput(/up/)
    await waitForRegistration(cli, runner.pid)
    runner.process.kill('SIGKILL')
    const next = await cli.run(['run', '--wait', '30s', 'early', '--', 'true'])
    assert.equal(next.code, 0)
    await runner.ended
  })
})
