/** Signals, hangups and descriptors reach a command under holdfast as they do under `flock`. */
import assert from 'node:assert/strict'
import { chmodSync, existsSync, readdirSync, readFileSync, readlinkSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { describe } from 'node:test'
import { setTimeout as delay } from 'node:timers/promises'
import { alive, eventually, isolatedLinuxTest, isolatedTest, MAIN, pidsIn } from '../../support/cli/fixture.js'
import { crontabDueNow } from '../../support/cli/jobs.js'
import { KEEPING, SLOW_THEN_MORE, slowProgram } from '../../support/cli/slow-stop.js'
import { needsCommands } from '../../support/cli/tmux.js'
import { IMITATIONS } from '../../support/host/platform.js'

const HOLDFAST = `"${process.execPath}" "${MAIN}"`
const RUN = `${HOLDFAST} run key --`
const NEXT = 'echo next >> log'
const withStore = (cli, more = {}) => ({ env: { HOLDFAST_STORE: `sqlite:${cli.db}`, ...more } })
const write = (cli, name, text) => writeFileSync(join(cli.directory, name), text)
const read = (cli, name) =>
  existsSync(join(cli.directory, name)) ? readFileSync(join(cli.directory, name), 'utf8') : ''
const needs = (...commands) => (process.platform === 'linux' ? needsCommands('flock', ...commands) : { skip: true })

describe('after TERM, the next holder waits for a program under a wrapper', { concurrency: 2 }, () => {
  const WRAPPED = {
    timeout: 'timeout 300 sh slow; true',
    // These start a session only for a user other than root.
    su: `su -m nobody -s /bin/sh -c 'sh slow; true'`,
    'runuser and timeout': `runuser -m nobody -s /bin/sh -c 'timeout 300 sh slow; true'`,
  }
  for (const [name, script] of Object.entries(WRAPPED)) {
    const options = name === 'timeout' || process.getuid?.() === 0 ? needs(script.split(' ')[0]) : { skip: true }
    isolatedTest(
      name,
      async (cli) => {
        const slow = slowProgram(cli)
        write(cli, 'log', '')
        for (const [name, mode] of Object.entries({ '.': 0o755, slow: 0o644, log: 0o666 }))
          chmodSync(join(cli.directory, name), mode)
        const holder = cli.start(['run', 'key', '-c', script], withStore(cli))
        await slow.logged('started')
        const next = cli.start(['run', 'key', '-c', NEXT], withStore(cli))
        holder.process.kill('SIGTERM')
        await holder.waitForOutput(KEEPING)
        await slow.logged('TERM')
        slow.finish()
        await Promise.all([holder.ended, next.ended])
        // timeout itself signals its program twice.
        const log = name === 'su' ? slow.log() : [...new Set(slow.log())]
        assert.deepEqual(log, ['started', 'TERM', 'cleaned up', 'next'])
      },
      options,
    )
  }

  isolatedLinuxTest('flock, for comparison', async (cli) => {
    const slow = slowProgram(cli)
    const holder = cli.spawn('flock', ['lock', '-c', WRAPPED.timeout], {}, { detached: true })
    const [, pid] = await holder.waitForOutput(/^pid (\d+)/m)
    process.kill(-holder.pid, 'SIGTERM')
    await holder.exited
    assert.equal((await cli.spawn('flock', ['-n', 'lock', 'true']).ended).code, 1)
    slow.finish()
    process.kill(Number(pid), 'SIGTERM')
    await holder.ended
  })

  isolatedLinuxTest('but not for a daemon that has a timeout of its own', async (cli) => {
    const script = `setsid timeout 300 sh -c 'echo pid $$; exec sleep 300' & wait`
    const holder = cli.start(['run', 'key', '-c', script], withStore(cli))
    const [, pid] = await holder.waitForOutput(/^pid (\d+)/m)
    holder.process.kill('SIGTERM')
    assert.equal(await holder.exited, 143)
    assert.ok(alive(Number(pid)))
  })
})

isolatedLinuxTest('an agent in NODE_OPTIONS that exits on TERM does not cut a drain short', async (cli) => {
  const subscribe = `process.once('SIGTERM', () => process.exit(7))`
  write(cli, 'agent.cjs', `${subscribe}; process.on('SIGUSR2', () => { ${subscribe}; console.log('subscribed') })`)
  await crontabDueNow(cli, { job: 'echo up; until [ -e finish ]; do sleep 0.1; done; echo finished' })
  const env = { NODE_OPTIONS: `--require=${join(cli.directory, 'agent.cjs')}` }
  const replica = cli.start(['cron', '--file=tab', '--drain=1m'], withStore(cli, env))
  await replica.waitForOutput(/^up/m)
  replica.process.kill('SIGUSR2')
  await replica.waitForOutput(/subscribed/)
  replica.process.kill('SIGTERM')
  await replica.waitForOutput(/waiting up to/)
  write(cli, 'finish', '')
  const { code, stdout } = await replica.ended
  assert.match(stdout, /finished/)
  assert.equal(code, 0)
})

describe('HUP without a hangup', { concurrency: 2 }, () => {
  const SERVICE = `trap 'echo reloaded' HUP; sleep 300 & echo pid $!
    until [ -e finish ]; do sleep 0.1; done; rm finish; kill $!; wait $!; [ $? = 143 ] && echo the worker was alive`

  isolatedLinuxTest('flock --no-fork, for comparison', async (cli) => {
    const holder = cli.spawn('flock', ['--no-fork', 'lock', 'sh', '-c', SERVICE])
    await holder.waitForOutput(/^pid/m)
    holder.process.kill('SIGHUP')
    await holder.waitForOutput(/reloaded/)
    assert.deepEqual(pidsIn(holder.stdout()).map(alive), [true])
  })

  for (const [name, env] of Object.entries({ run: {}, 'run without /proc': IMITATIONS.macOS }))
    isolatedLinuxTest(`${name} sends it only to the command`, async (cli) => {
      const holder = cli.start(['run', 'key', '-c', SERVICE], withStore(cli, env))
      await holder.waitForOutput(/^pid/m)
      holder.process.kill('SIGHUP')
      await holder.waitForOutput(/reloaded/)
      write(cli, 'finish', '')
      const { code, stdout } = await holder.ended
      assert.match(stdout, /^pid \d+\nreloaded\nthe worker was alive\n$/)
      assert.equal(code, 0)
    })

  isolatedLinuxTest('elect goes on campaigning, as the leader and as a standby', async (cli) => {
    const leader = cli.start(['elect', '--restart-delay=10ms', 'key', '-c', SERVICE], withStore(cli))
    await leader.waitForOutput(/^pid/m)
    const standby = cli.start(['elect', 'key', '-c', 'true'], withStore(cli))
    await standby.waitForOutput(/waiting/)
    for (const each of [standby, leader]) each.process.kill('SIGHUP')
    await leader.waitForOutput(/reloaded/)
    await delay(300)
    assert.ok(alive(standby.pid))
    standby.process.kill('SIGTERM')
    await standby.ended
    write(cli, 'finish', '')
    await leader.waitForOutput(/the worker was alive\npid/)
    leader.process.kill('SIGTERM')
    assert.equal(await leader.exited, 0)
  })

  isolatedLinuxTest('if the command dies of it, its group gets it, and the next holder waits', async (cli) => {
    const slow = slowProgram(cli)
    const holder = cli.start(['run', 'key', '-c', SLOW_THEN_MORE], withStore(cli))
    await slow.logged('started')
    const next = cli.start(['run', 'key', '-c', NEXT], withStore(cli))
    holder.process.kill('SIGHUP')
    await holder.waitForOutput(KEEPING)
    slow.finish()
    const [{ code }] = await Promise.all([holder.ended, next.ended])
    assert.deepEqual(slow.log(), ['started', 'HUP', 'cleaned up', 'next'])
    assert.equal(code, 129)
  })

  isolatedLinuxTest('the same holds if the command traps it and exits', async (cli) => {
    const slow = slowProgram(cli)
    const holder = cli.start(['run', 'key', '-c', `trap 'exit 1' HUP; sh slow & wait`], withStore(cli))
    await slow.logged('started')
    const next = cli.start(['run', 'key', '-c', NEXT], withStore(cli))
    holder.process.kill('SIGHUP')
    await holder.waitForOutput(KEEPING)
    slow.finish()
    const [{ code }] = await Promise.all([holder.ended, next.ended])
    assert.deepEqual(slow.log(), ['started', 'HUP', 'cleaned up', 'next'])
    assert.equal(code, 1)
  })

  isolatedLinuxTest('a service that outlives its shell gets each later one', async (cli) => {
    const slow = slowProgram(cli)
    const holder = cli.start(['run', 'key', '-c', SLOW_THEN_MORE], withStore(cli))
    await slow.logged('started')
    for (const times of [1, 2]) {
      holder.process.kill('SIGHUP')
      await slow.logged('HUP', times)
    }
    slow.finish()
    await holder.ended
    assert.deepEqual(slow.log(), ['started', 'HUP', 'HUP', 'cleaned up'])
  })
})

describe('the terminal closes', { concurrency: 2 }, () => {
  /** Starts a job in an interactive shell, and ends that shell once the job's command runs. */
  async function hangUp(cli, job, { env = {}, byExit = false } = {}) {
    const slow = slowProgram(cli)
    const options = { ...withStore(cli, { SHELL: '/bin/sh', ...env }), stdin: 'open' }
    const terminal = cli.spawn('script', ['-qc', 'exec bash --noprofile --norc -il', '/dev/null'], options)
    terminal.process.stdin.write(`shopt -s huponexit; ${job} &\necho pid $! > job; echo pid $$ >> job\n`)
    await eventually('the job has started', () => pidsIn(read(cli, 'job')).length === 2)
    const [pid, shell] = pidsIn(read(cli, 'job'))
    cli.track(pid)
    await slow.logged('started')
    if (byExit) terminal.process.stdin.write('exit\n')
    else terminal.process.kill('SIGKILL')
    await eventually('the shell has exited', () => !alive(shell))
    return { slow, pid }
  }

  const JOBS = {
    flock: ['flock --no-fork lock sh slow'],
    run: [`${RUN} sh slow`],
    'run, if the shell sends HUP before it exits': [`${RUN} sh slow`, { byExit: true }],
    'run without /proc': [`${RUN} sh slow`, { env: IMITATIONS.macOS }],
    elect: [`${HOLDFAST} elect key -- sh slow`],
    cron: [`${HOLDFAST} cron key '* * * * * *' -- sh slow`],
    'a crontab': [`${HOLDFAST} cron --file=tab`],
  }
  for (const [name, [job, options]] of Object.entries(JOBS))
    isolatedTest(
      `under nohup, the work goes on: ${name}`,
      async (cli) => {
        if (job.includes('--file')) await crontabDueNow(cli, { job: 'exec sh slow' })
        const { slow, pid } = await hangUp(cli, `nohup ${job}`, options)
        await delay(600)
        slow.finish()
        process.kill(pid, 'SIGTERM')
        await eventually('the job has ended', () => !alive(pid))
        assert.deepEqual(slow.log(), ['started', 'TERM', 'cleaned up'])
      },
      needs('script', 'bash'),
    )

  const PIPELINES = {
    'nohup in a pipeline': `: | nohup ${RUN} sh slow`,
    'a pipeline under nohup': `nohup bash -c ': | ${RUN} sh slow; :'`,
  }
  for (const [name, job] of Object.entries(PIPELINES))
    isolatedTest(
      `the work goes on: ${name}`,
      async (cli) => {
        const { slow, pid } = await hangUp(cli, job)
        await delay(600)
        slow.finish()
        const holdfast =
          name === 'nohup in a pipeline' ? pid : readFileSync(`/proc/${pid}/task/${pid}/children`, 'utf8')
        process.kill(Number(holdfast), 'SIGTERM')
        await eventually('the job has ended', () => !alive(pid))
        assert.deepEqual(slow.log(), ['started', 'TERM', 'cleaned up'])
      },
      needs('script', 'bash'),
    )

  isolatedTest(
    'with only pipes, the command can use the terminal, and ends with it',
    async (cli) => {
      const { slow } = await hangUp(cli, `: | ${RUN} sh -c ': </dev/tty && echo yes >tty; exec sh slow' 2>&1 | cat`)
      assert.equal(read(cli, 'tty'), 'yes\n')
      await slow.logged('HUP')
      slow.finish()
      await slow.logged('cleaned up')
    },
    needs('script', 'bash'),
  )

  for (const byExit of [false, true])
    isolatedTest(
      `with stderr on the terminal, elect ends${byExit ? ' if the shell sends HUP before it exits' : ''}`,
      async (cli) => {
        const { slow, pid } = await hangUp(cli, `${HOLDFAST} elect key -- sh slow </dev/null >out`, { byExit })
        await delay(600)
        slow.finish()
        await eventually('the job has ended', () => !alive(pid))
        assert.deepEqual(slow.log(), ['started', 'HUP', 'cleaned up'])
      },
      needs('script', 'bash'),
    )
})

describe('descriptors', { concurrency: 2 }, () => {
  // The tests themselves may have inherited higher numbers.
  const LIST = `sh -c '(ls /proc/$$/fd > fds); awk "\\$1 <= 40" fds'`
  const CASES = {
    'files, and nothing else': [`${LIST} 3<input 9>log 16<input 17<input 40<input`, '0 1 16 17 2 3 40 9'],
    'no redirection': [LIST, '0 1 2'],
    'reading and writing': [`sh -c 'cat <&3 >&9' 3<input 9>log; cat log`, 'rows'],
    'two copies of a pipe': [`sh -c 'echo a >&7; echo b >&8' 7> >(cat) 8>&7`, 'a b'],
    'both ends of a pipe, as from make': [`sh -c 'echo a >&4; head -n 1 <&3' 3< <(:) 4>/dev/fd/3`, 'a'],
    "zsh's process substitution": ['cat <(echo rows)', 'rows', 'zsh'],
    'files without /proc': [`${LIST} 3<input 9>log`, '0 1 2 3 9', 'bash', IMITATIONS.macOS],
  }
  for (const [name, [command, expected, shell = 'bash', env]] of Object.entries(CASES))
    isolatedTest(
      `the command inherits the same as under flock: ${name}`,
      async (cli) => {
        write(cli, 'input', 'rows\n')
        for (const wrapper of ['flock --close lock', RUN]) {
          const { stdout, stderr } = await cli.spawn(shell, ['-c', `${wrapper} ${command}`], withStore(cli, env)).ended
          assert.equal(stdout.trim().replaceAll('\n', ' '), expected, `${wrapper}: ${stderr}`)
        }
      },
      needs(shell),
    )

  isolatedLinuxTest("the command does not inherit an agent's file", async (cli) => {
    write(cli, 'agent.cjs', `require('fs').openSync(__filename)`)
    const env = { NODE_OPTIONS: `--require=${join(cli.directory, 'agent.cjs')}` }
    assert.equal((await cli.spawn('sh', ['-c', `${RUN} ${LIST}`], withStore(cli, env)).ended).stdout, '0\n1\n2\n')
  })

  isolatedLinuxTest('the command does not inherit the descriptor of --json-log', async (cli) => {
    for (const fd of [3, 40]) {
      const command = `sh -c 'readlink /proc/$$/fd/*' ${fd}>log${fd} 9>other`
      const script = `${HOLDFAST} run --json-log /dev/fd/${fd} key -- ${command}`
      const { stdout } = await cli.spawn('bash', ['-c', script], withStore(cli)).ended
      assert.deepEqual(stdout.match(/\/(?:log\d+|other)$/gm), ['/other'])
      assert.match(read(cli, `log${fd}`), /"outcome":"completed"/)
    }
  })

  isolatedLinuxTest('the watchdogs keep none of them open', async (cli) => {
    const script = `exec ${RUN} sh -c 'echo pid $$; exec sleep 300' 9> >(cat) 40>&9`
    const holder = cli.spawn('bash', ['-c', script], withStore(cli))
    const command = Number((await holder.waitForOutput(/^pid (\d+)/m))[1])
    const pipe = readlinkSync(`/proc/${holder.pid}/fd/40`)
    const isPipe = (path) => {
      try {
        return readlinkSync(path) === pipe
      } catch {
        return false
      }
    }
    const writers = (pid) => readdirSync(`/proc/${pid}/fd`).filter((fd) => fd > 2 && isPipe(`/proc/${pid}/fd/${fd}`))
    const children = readFileSync(`/proc/${holder.pid}/task/${holder.pid}/children`, 'utf8').trim().split(' ')
    const others = children.map(Number).filter((pid) => pid !== command)
    assert.ok(['9', '40'].every((fd) => writers(command).includes(fd)))
    assert.deepEqual(others.map(writers), [[], [], []], 'cat and both watchdogs')
    holder.process.kill('SIGTERM')
    await holder.ended
  })
})
