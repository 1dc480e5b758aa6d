/** After TERM or INT, a command has ended only when the processes that got that signal have ended. */
import assert from 'node:assert/strict'
import { describe } from 'node:test'
import { setTimeout as delay } from 'node:timers/promises'
import { connect } from '../../../src/connect/index.js'
import { alive, eventually, isolatedLinuxTest, isolatedTest, MAIN, pidsIn, tryKill } from '../../support/cli/fixture.js'
import { crontabDueNow } from '../../support/cli/jobs.js'
import { KEEPING, SLOW_THEN_MORE, slowProgram } from '../../support/cli/slow-stop.js'
import { IMITATIONS } from '../../support/host/platform.js'

const NEXT = 'echo next >> log'
const IN_ORDER = ['started', 'TERM', 'cleaned up', 'next']

async function startSlow(cli, args, script = SLOW_THEN_MORE) {
  const slow = slowProgram(cli)
  const holder = cli.start([...args, '-c', script])
  await holder.waitForOutput(/^pid/m)
  await slow.logged('started')
  return { slow, holder, pid: pidsIn(holder.stdout()).at(-1) }
}

/** Sends TERM, and returns when holdfast has been waiting for a second. */
async function startStopping(cli, args, script?) {
  const started = await startSlow(cli, args, script)
  started.holder.process.kill('SIGTERM')
  await started.holder.waitForOutput(KEEPING)
  return started
}

describe('the next holder waits', { concurrency: 2 }, () => {
  isolatedLinuxTest('flock, for comparison', async (cli) => {
    const slow = slowProgram(cli)
    const holder = cli.spawn('flock', ['lock', '-c', SLOW_THEN_MORE], {}, { detached: true })
    await slow.logged('started')
    const next = cli.spawn('flock', ['lock', '-c', NEXT])
    process.kill(-holder.pid, 'SIGTERM')
    await holder.exited
    await delay(1_000)
    slow.finish()
    await next.ended
    assert.deepEqual(slow.log(), IN_ORDER)
  })

  isolatedLinuxTest('run renews the lease, says once what it waits for, and keeps the exit code', async (cli) => {
    const { slow, holder, pid } = await startSlow(cli, ['run', '--ttl=6s', '--grace=100ms', 'key'])
    const next = cli.start(['run', 'key', '-c', NEXT])
    await next.waitForOutput(/waiting/)
    holder.process.kill('SIGTERM')
    await delay(6_500)
    slow.finish()
    const [{ code, stderr }] = await Promise.all([holder.ended, next.ended])
    assert.deepEqual(slow.log(), IN_ORDER)
    assert.equal(code, 143)
    assert.equal(stderr, `holdfast: keeping the lease until these processes have stopped: sh (pid ${pid})\n`)
  })

  isolatedLinuxTest('after INT, and further signals are forwarded', async (cli) => {
    // A shell waits for its program after INT, so Node.js stands in for a launcher that does not.
    const launcher = `exec "${process.execPath}" -e 'child_process.spawn("sh", ["slow"], { stdio: "inherit" })'`
    const { slow, holder } = await startSlow(cli, ['run', 'key'], launcher)
    holder.process.kill('SIGINT')
    await holder.waitForOutput(KEEPING)
    await slow.logged('INT')
    holder.process.kill('SIGTERM')
    await slow.logged('TERM')
    slow.finish()
    assert.equal(await holder.exited, 130)
    assert.deepEqual(slow.log(), ['started', 'INT', 'TERM', 'cleaned up'])
  })

  isolatedLinuxTest('for a program that ignores further signals while it cleans up', async (cli) => {
    const program = `trap "trap '' TERM; until [ -e finish ]; do sleep 0.1; done; echo cleaned up >> log; exit" TERM
      echo pid $$; echo started >> log; while :; do sleep 0.1; done`
    const slow = slowProgram(cli)
    const holder = cli.start(['run', 'key', '-c', 'sh -c "$PROGRAM" && true'], { env: { PROGRAM: program } })
    await slow.logged('started')
    holder.process.kill('SIGTERM')
    await holder.waitForOutput(KEEPING)
    slow.finish()
    await holder.exited
    assert.deepEqual(slow.log(), ['started', 'cleaned up'])
  })

  for (const [name, flags] of Object.entries({ cron: [], 'cron with leftovers=kill': ['--leftovers=kill'] }))
    isolatedLinuxTest(`${name} lets the cleanup outlast the grace period`, async (cli) => {
      const slow = slowProgram(cli)
      await crontabDueNow(cli, { job: SLOW_THEN_MORE })
      const replica = cli.start(['cron', '--file=tab', '--grace=100ms', ...flags])
      await slow.logged('started')
      replica.process.kill('SIGTERM')
      await replica.waitForOutput(KEEPING)
      slow.finish()
      const { code, stderr } = await replica.ended
      assert.deepEqual(slow.log(), ['started', 'TERM', 'cleaned up'])
      assert.doesNotMatch(stderr, /sent SIG|terminated/)
      assert.equal(code, 0)
    })

  isolatedLinuxTest('elect lets the cleanup outlast the grace period', async (cli) => {
    const { slow, holder } = await startStopping(cli, ['elect', '--grace=100ms', 'key'])
    const next = cli.start(['run', 'key', '-c', NEXT])
    await next.waitForOutput(/waiting/)
    slow.finish()
    const [{ code }] = await Promise.all([holder.ended, next.ended])
    assert.deepEqual(slow.log(), IN_ORDER)
    assert.equal(code, 0)
  })
})

describe('if every process gets TERM, as under systemd', { concurrency: 2 }, () => {
  const JOB = `echo group $$; ${SLOW_THEN_MORE}`
  const groupOf = (holder) => -Number(/group (\d+)/.exec(holder.stdout())[1])

  for (const isFirst of [true, false])
    isolatedLinuxTest(`run waits if its own signal comes ${isFirst ? 'first' : 'last'}`, async (cli) => {
      const { slow, holder } = await startSlow(cli, ['run', 'key'], JOB)
      const targets = isFirst ? [holder.pid, groupOf(holder)] : [groupOf(holder), holder.pid]
      // One process sends both, so that a stall of this one cannot come between them.
      await cli.spawn('sh', ['-c', `kill -TERM ${targets[0]}; sleep 0.02; kill -TERM ${targets[1]}`]).ended
      await holder.waitForOutput(KEEPING)
      slow.finish()
      assert.equal(await holder.exited, 143)
      assert.equal(slow.log().at(-1), 'cleaned up')
    })

  isolatedLinuxTest('a crontab lets the cleanup finish during a drain', async (cli) => {
    const slow = slowProgram(cli)
    await crontabDueNow(cli, { job: JOB })
    const replica = cli.start(['cron', '--file=tab', '--drain=1m', '--grace=100ms'])
    await replica.waitForOutput(/^pid/m)
    await slow.logged('started')
    for (const target of [replica.pid, groupOf(replica)]) process.kill(target, 'SIGTERM')
    await replica.waitForOutput(/waiting up to .* for its background work/)
    slow.finish()
    await replica.ended
    assert.deepEqual(slow.log(), ['started', 'TERM', 'cleaned up'])
  })
})

describe('holdfast does not wait', { concurrency: 2 }, () => {
  const READY = 'echo pid $$; exec sleep 300'
  const CASES = {
    'for a process that ignores the signal': [`sh -c "trap '' TERM; echo pid \\$\\$; exec sleep 300" & wait`, 143],
    'for a daemon in another session': [`setsid sh -c '${READY}' & wait`, 143],
    'for a stopped process, which the signal will kill': [
      `sleep 300 & sleep 0.2; kill -STOP $!; sleep 0.2; echo pid $!; wait`,
      143,
    ],
    'without /proc': [SLOW_THEN_MORE, 143, 'SIGTERM', IMITATIONS.macOS],
    'after QUIT': [`ulimit -c 0; ${SLOW_THEN_MORE}`, 131, 'SIGQUIT'],
  }
  for (const [name, [script, code, signal = 'SIGTERM', env]] of Object.entries(CASES))
    isolatedLinuxTest(name, async (cli) => {
      slowProgram(cli)
      const holder = cli.start(['run', 'key', '-c', script], { env })
      const [, pid] = await holder.waitForOutput(/^pid (\d+)/m)
      holder.process.kill(signal)
      assert.equal(await holder.exited, code)
      assert.ok(alive(Number(pid)))
    })

  isolatedLinuxTest('for a process that a trap starts', async (cli) => {
    const script = `trap 'sleep 300 & echo pid $!; exit 3' TERM; echo up; while :; do sleep 0.1; done`
    const holder = cli.start(['run', 'key', '-c', script])
    await holder.waitForOutput(/up/)
    holder.process.kill('SIGTERM')
    assert.equal(await holder.exited, 3)
    assert.ok(alive(Number((await holder.waitForOutput(/^pid (\d+)/m))[1])))
  })

  isolatedTest(
    'for a process that it may not signal',
    async (cli) => {
      const script = `setpriv --reuid=65534 sh -c '${READY}' & wait`
      const holder = cli.spawn('setpriv', ['--bounding-set=-kill', process.execPath, MAIN, 'run', 'key', '-c', script])
      const pid = Number((await holder.waitForOutput(/^pid (\d+)/m))[1])
      holder.process.kill('SIGTERM')
      assert.equal(await holder.exited, 143)
      assert.ok(tryKill(pid))
    },
    { skip: process.platform !== 'linux' || process.getuid() !== 0 },
  )

  isolatedLinuxTest('for the background work of a command that exits with 143 by itself in a drain', async (cli) => {
    await crontabDueNow(cli, { job: 'sleep 300 & echo pid $!; until [ -e finish ]; do sleep 0.1; done; exit 143' })
    const replica = cli.start(['cron', '--file=tab', '--drain=1h', '--leftovers=leave'])
    const [, pid] = await replica.waitForOutput(/^pid (\d+)/m)
    replica.process.kill('SIGTERM')
    await replica.waitForOutput(/waiting up to/)
    slowProgram(cli).finish()
    await replica.exited
    assert.ok(alive(Number(pid)))
  })

  for (const code of [0, 143])
    isolatedLinuxTest(`for the background work of a command that exits with ${code} by itself`, async (cli) => {
      const holder = cli.start(['run', 'key', '-c', `sleep 300 & echo pid $!; exit ${code}`])
      assert.equal(await holder.exited, code)
      assert.ok(alive(Number((await holder.waitForOutput(/^pid (\d+)/m))[1])))
    })
})

describe('the wait ends, and everything is killed', { concurrency: 2 }, () => {
  isolatedLinuxTest('if the lease is lost', async (cli) => {
    const { holder, pid } = await startStopping(cli, ['run', '--grace=100ms', 'key'])
    await using leases = await connect(`sqlite:${cli.db}`)
    await leases.revoke('key')
    assert.equal(await holder.exited, 76)
    assert.ok(!alive(pid))
  })

  isolatedLinuxTest('at max-hold', async (cli) => {
    const { holder, pid } = await startStopping(cli, ['run', '--max-hold=6s', '--grace=100ms', 'key'])
    assert.equal(await holder.exited, 76)
    assert.ok(!alive(pid))
  })

  isolatedLinuxTest('if holdfast is killed', async (cli) => {
    const { holder, pid } = await startStopping(cli, ['run', 'key'])
    holder.process.kill('SIGKILL')
    await using leases = await connect(`sqlite:${cli.db}`)
    await leases.run('key', () => assert.ok(!alive(pid)))
  })

  isolatedLinuxTest('if holdfast is stopped', async (cli) => {
    const { holder, pid } = await startStopping(cli, ['run', '--ttl=4s', 'key'])
    holder.process.kill('SIGSTOP')
    await eventually('the watchdog has killed the program', () => !alive(pid))
    holder.process.kill('SIGCONT')
    assert.equal(await holder.exited, 76)
  })

  isolatedLinuxTest('after a drain, and the run fails even if its shell has exited with 0', async (cli) => {
    const slow = slowProgram(cli)
    await crontabDueNow(cli, { job: "trap 'exit 0' TERM; sh slow & wait" })
    const replica = cli.start(['cron', '--file=tab', '--drain=100ms', '--grace=500ms'])
    await slow.logged('started')
    replica.process.kill('SIGTERM')
    const { stdout, stderr } = await replica.ended
    assert.match(stderr, /SIGKILL .* after the drain[\s\S]*failed with exit code 143/)
    assert.deepEqual(pidsIn(stdout).map(alive), [false])
  })
})
