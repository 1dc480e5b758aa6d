/** Each kind of lease loss kills the command's process tree. */
import assert from 'node:assert/strict'
import { readFileSync, renameSync, rmSync } from 'node:fs'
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
  ONE_LINE,
  PROCESS_TREE,
  pidsIn,
  START_MS,
  ticker,
  tryKill,
} from '../../support/cli/fixture.js'

/** Starts a run and waits until its command's four processes are running. */
async function startTree(cli: CliFixture, key: string, ...options: string[]) {
  const runner = cli.start(['run', ...options, key, '--', 'sh', '-c', PROCESS_TREE])
  await eventually('the process tree has started', () => pidsIn(runner.stdout()).length === 4, START_MS)
  return { runner, pids: pidsIn(runner.stdout()) }
}
const assertDead = (pids: readonly number[]) => assert.deepEqual(pids.filter(alive), [])

describe('losing the lease', { concurrency: 3 }, () => {
  isolatedTest('revoke kills the tree, exits with 76 and frees the key', async (cli) => {
    const { runner, pids } = await startTree(cli, 'revoked', '--ttl', '6s')
    const revoke = await cli.run(['revoke', 'revoked'])
    assert.equal(revoke.code, 0)
    assert.match(revoke.stderr, /revoked "revoked"/)
    const { code, stderr } = await runner.ended
    assertDead(pids)
    assert.equal(code, 76)
    assert.match(stderr, /revoked; the command was terminated by SIGTERM; exit 76: find out who revoked/)
    assert.equal((await cli.run(['show', 'revoked'])).code, 1)
  })

  isolatedTest('revoke sends TERM, then KILL after the grace period', async (cli) => {
    const script = "trap '' TERM; echo pid $$; exec sleep 300"
    const runner = cli.start([
      'run',
      '--ttl',
      '8s',
      '--grace',
      '2s',
      '--json-log',
      'log',
      'grace',
      '--',
      'sh',
      '-c',
      script,
    ])
    await runner.waitForOutput(/pid/)
    await cli.run(['revoke', 'grace'])
    const { code, stderr } = await runner.ended
    assert.equal(code, 76)
    assert.match(stderr, /sent SIGTERM.*terminated by SIGKILL/s)
    const log = readFileSync(join(cli.directory, 'log'), 'utf8')
    const timeOf = (event: string) => Date.parse(new RegExp(`"([^"]+)","event":"${event}"`).exec(log)?.[1] ?? '')
    // The exact schedule is tested in virtual time, in unit/cli/command-deadline.test.ts.
    assert.ok(timeOf('ended') - timeOf('terminating') >= 900, log)
    assertDead(pidsIn(runner.stdout()))
  })

  isolatedTest('revoke --force sends KILL immediately, since the key may have a new holder', async (cli) => {
    const file = join(cli.directory, 'force')
    const runner = cli.start(['run', '--ttl', '4s', 'force', '--', 'sh', '-c', ticker(file)])
    await runner.waitForOutput(/pid/)
    assert.equal((await cli.run(['revoke', '--force', '--yes', 'force'])).code, 0)
    assert.equal((await cli.run(['run', '-n', 'force', '--', 'true'])).code, 0, 'free at once')
    const { code, stderr } = await runner.ended
    assert.equal(code, 76)
    assert.doesNotMatch(stderr, /sent SIGTERM/)
    assert.match(stderr, /exit 76: .*revoked with --force/)
    assertDead(pidsIn(runner.stdout()))
  })

  isolatedTest('B219: deleting the key kills the command and exits with 76, without a stack trace', async (cli) => {
    const { runner, pids } = await startTree(cli, 'deleted', '--ttl', '4s')
    cli.sql("DELETE FROM holdfast_leases WHERE name = 'deleted'")
    const { code, stderr } = await runner.ended
    assertDead(pids)
    assert.equal(code, 76)
    assert.match(
      stderr,
      /^holdfast: sent SIGKILL.+\nholdfast: lost the lease on "deleted" .+no longer has it.+exit 76: .+replaced.+\n$/,
    )
  })

  isolatedTest('moving the lease file kills the command and exits with 76', async (cli) => {
    const { runner, pids } = await startTree(cli, 'moved', '--ttl', '4s')
    const directory = join(cli.directory, 'holdfast')
    renameSync(directory, `${directory}.away`)
    const { code, stderr } = await runner.ended
    renameSync(`${directory}.away`, directory)
    assertDead(pids)
    assert.equal(code, 76)
    assert.match(stderr, /lost the lease on "moved"/)
  })

  isolatedTest(
    'B208: without renewals, the command is dead before the TTL expires and the next holder starts',
    async (cli) => {
      const file = join(cli.directory, 'cut-off')
      const runner = cli.start(['run', '--ttl', '8s', 'cut', '--', 'sh', '-c', ticker(file)])
      await runner.waitForOutput(/pid/)
      const next = cli.start(['run', 'cut', '--', 'sh', '-c', 'echo $(($(date +%s%N) / 1000000))'])
      await next.waitForOutput(/waiting/)
      const unlock = cli.lockFile()
      const lockedAt = Date.now()
      await runner.waitForOutput(/sent SIGTERM to the command, SIGKILL follows in/)
      const { code, stderr } = await runner.ended
      unlock()
      const died = lastTick(file)
      assert.equal(code, 76)
      assert.match(stderr, /could not renew the lease on "cut" \(.+\); retrying until it expires in/)
      assert.match(stderr, /(could not be renewed in time|expired before it).+locked by another process.+; exit 76/)
      assert.match(stderr, /the command was terminated by SIGKILL; exit 76: .+longer --ttl/)
      assert.ok(died < lockedAt + 8_000, `died ${died - lockedAt} ms after the last possible renewal`)
      const started = Number((await next.ended).stdout)
      assert.ok(started > died, `the next one started ${started - died} ms after the death`)
    },
  )

  isolatedTest('B208: without renewals, descendants in other sessions are killed too', async (cli) => {
    const { runner, pids } = await startTree(cli, 'cut-family', '--ttl', '4s', '--grace', '0s')
    const unlock = cli.lockFile()
    const { code } = await runner.ended
    unlock()
    assertDead(pids)
    assert.equal(code, 76)
  })

  isolatedTest('a stalled stderr reader does not delay termination', async (cli) => {
    const file = join(cli.directory, 'stalled')
    // The command fills the pipe, which is never read.
    const line =
      `"$NODE" "$MAIN" run --ttl 4s stalled -- sh -c 'yes >&2 & ${ticker(file).replaceAll("'", "'\\''")}' ` +
      "2>&1 >/dev/null | sh -c 'echo pid $$; exec sleep 60'"
    const env = { NODE: process.execPath, MAIN }
    const shell = cli.spawn('sh', ['-c', line], { env })
    await eventually('it runs', () => lastTick(file) > 0, START_MS)
    const unlock = cli.lockFile()
    const lockedAt = Date.now()
    await delay(4_300)
    unlock()
    const died = lastTick(file)
    await delay(200)
    assert.equal(lastTick(file), died, 'it is dead')
    assert.ok(died < lockedAt + 4_000, `died ${died - lockedAt} ms after the last possible renewal`)
    shell.process.kill('SIGKILL')
  })

  isolatedTest('B208: if holdfast is stopped past the TTL, the command is dead before it resumes', async (cli) => {
    const file = join(cli.directory, 'paused')
    const runner = cli.start(['run', '--ttl', '4s', 'paused', '--', 'sh', '-c', ticker(file)])
    await runner.waitForOutput(/pid/)
    runner.process.kill('SIGSTOP')
    await delay(4_500)
    const resumed = Date.now()
    runner.process.kill('SIGCONT')
    const { code, stderr } = await runner.ended
    assert.equal(code, 76)
    assert.match(stderr, /(\d+ms|[\d.]+s) late.*blocked or paused/)
    const overrunMs = lastTick(file) - resumed
    assert.ok(overrunMs < 0, `${overrunMs} ms after CONT`)
    assertDead(pidsIn(runner.stdout()))
  })

  isolatedTest('B031: TERM to holdfast ends the command and frees the key immediately', async (cli) => {
    const { runner, pids } = await startTree(cli, 'term', '--ttl', '60s')
    const sessionOf = (pid: number) => Number(readFileSync(`/proc/${pid}/stat`, 'utf8').split(' ')[5])
    const ownSession = pids.filter((pid) => sessionOf(pid) !== pids[0])
    assert.equal(ownSession.length, 2)
    runner.process.kill('SIGTERM')
    assert.equal(await runner.exited, 143)
    const next = await cli.run(['run', '-n', 'term', '--', 'true'])
    assert.equal(next.code, 0)
    const left = pids.filter(alive)
    assert.deepEqual(left, ownSession, 'only processes outside the process group survive')
    for (const pid of left)
      assert.match(runner.stderr(), new RegExp(`left processes running without the lease: .*pid ${pid}\\)`))
    for (const pid of left) tryKill(pid)
  })

  isolatedTest('an internal error kills the tree, prints one line and exits with 70', async (cli) => {
    const planted = 'data:text/javascript,process.on(`SIGURG`,()=>{throw(Error(`planted`))})'
    const runner = cli.start(['run', '--ttl', '4s', 'fault', '--', 'sh', '-c', PROCESS_TREE], {
      env: { NODE_OPTIONS: `--import=${planted}` },
    })
    await eventually('the tree has started', () => pidsIn(runner.stdout()).length === 4)
    runner.process.kill('SIGURG')
    const { code, stderr, stdout } = await runner.ended
    assert.equal(code, 70)
    assert.match(stderr, ONE_LINE)
    assert.match(stderr, /^holdfast: unexpected error: planted; .*HOLDFAST_DEBUG=1.*report/)
    assert.equal(pidsIn(stdout).length, 4)
    assertDead(pidsIn(stdout))
  })

  isolatedTest("B213: the command is not run through a shell, and a shell's children are reached", async (cli) => {
    const { runner, pids } = await startTree(cli, 'shell', '--ttl', '4s')
    const line = readFileSync(`/proc/${pids[0]}/cmdline`, 'utf8').split('\0')
    assert.deepEqual(line.slice(0, 2), ['sh', '-c'])
    const parent = readFileSync(`/proc/${pids[0]}/stat`, 'utf8').split(' ')[3]
    assert.equal(Number(parent), runner.pid, 'the command is a direct child of holdfast')
    cli.sql("DELETE FROM holdfast_leases WHERE name = 'shell'")
    await runner.ended
    assertDead(pids)
  })

  isolatedTest('deleting the lease file kills the command and exits with 76', async (cli) => {
    const db = join(cli.directory, 'other.db')
    const runner = cli.start(['run', '--store', `sqlite:${db}`, '--ttl', '4s', 'k', '--', 'sh', '-c', PROCESS_TREE])
    await eventually('the process tree has started', () => pidsIn(runner.stdout()).length === 4, START_MS)
    for (const suffix of ['', '-wal', '-shm']) rmSync(db + suffix, { force: true })
    const { code } = await runner.ended
    assert.equal(code, 76)
    assertDead(pidsIn(runner.stdout()))
  })
})
