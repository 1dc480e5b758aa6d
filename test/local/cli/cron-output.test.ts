/** What becomes of a job's output, for each kind of place that the output of `holdfast cron` can lead to. */
import assert from 'node:assert/strict'
import { spawnSync } from 'node:child_process'
import { randomBytes } from 'node:crypto'
import { readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { describe } from 'node:test'
import { setTimeout as delay } from 'node:timers/promises'
import { CODE_CACHE, eventually, isolatedLinuxTest, isolatedTest, MAIN } from '../../support/cli/fixture.js'
import { crontabDueNow } from '../../support/cli/jobs.js'

const EVERY_SECOND = ['k', '* * * * * *', '-c']
const REOPEN = 'echo a >/dev/stdout && echo b >/dev/stderr && echo c >>/proc/self/fd/2'
const canUnshare = process.platform === 'linux' && spawnSync('unshare', ['--mount', 'true']).status === 0

/** Starts `cron` as the "$@" of a script. Without a redirection, stdout and stderr are sockets, as under systemd. */
const startIn = (cli, script: string, args: string[], env = {}, shell = ['bash']) =>
  cli.spawn(shell[0], [...shell.slice(1), '-c', script, 'sh', process.execPath, CODE_CACHE, MAIN, 'cron', ...args], {
    env,
  })
const read = (cli, name: string) => readFileSync(join(cli.directory, name), { encoding: 'latin1', flag: 'a+' })
const touch = (cli, name: string) => writeFileSync(join(cli.directory, name), '')
const stop = (replica) => replica.process.kill('SIGTERM') && replica.ended
/** A reader that begins once the file `go` exists. It gives up if the test has removed its directory. */
const LATE_READER = '>(while [ ! -e go ] && [ -e "$HOME" ]; do sleep 0.1; done; exec cat >out)'
const sequence = (count: number) => Array.from({ length: count }, (_, index) => `${index + 1}\n`).join('')

describe('the output of cron', { concurrency: 4 }, () => {
  isolatedLinuxTest('a socket that nothing reads does not prevent the exit', async (cli) => {
    await crontabDueNow(cli, { job: 'echo up >&2; exec yes' })
    const replica = cli.start(['cron', '--file=tab'])
    replica.process.stdout.pause()
    await replica.waitForOutput(/^up$/m)
    await delay(2_000)
    replica.process.kill('SIGTERM')
    assert.equal(await replica.exited, 0)
    await replica.waitForOutput(/failed with exit code 143[\s\S]*bytes unwritten/)
  })

  isolatedLinuxTest('a job and a hook that open /dev/stdout keep a log, and the order in it', async (cli) => {
    await crontabDueNow(cli, { job: REOPEN })
    writeFileSync(join(cli.directory, 'log'), 'earlier\n')
    for (const [index, flags] of [[], ['--on-success=echo hook >/dev/stdout']].entries()) {
      if (index > 0) assert.equal((await cli.run(['trigger', 'job'])).code, 0)
      const replica = startIn(cli, 'exec "$@" >>log 2>&1', ['--file=tab', '--quiet', ...flags])
      await eventually('the output is in the log', () => read(cli, 'log').endsWith(index ? 'hook\n' : 'c\n'))
      await stop(replica)
    }
    assert.equal(read(cli, 'log'), 'earlier\na\nb\nc\na\nb\nc\nhook\n')
  })

  const SOCKETS = {
    'on sockets': (cli) => startIn(cli, 'exec "$@"', ['--file=tab']),
    'without mkfifo and a temporary directory': (cli) =>
      cli.start(['cron', '--file=tab'], { env: { PATH: '/missing', TMPDIR: '/missing' } }),
  }
  for (const [name, start] of Object.entries(SOCKETS))
    isolatedLinuxTest(`a job can open /dev/stdout and /dev/stderr ${name}`, async (cli) => {
      await crontabDueNow(cli, { job: 'echo a >/dev/stdout && echo b >/dev/stderr && echo c >/dev/fd/1' })
      const replica = start(cli)
      await replica.waitForOutput(/"job" .* (?:succeeded|failed)/)
      const { stdout, stderr } = await stop(replica)
      assert.deepEqual([stdout, stderr.replace(/^holdfast: .*\n/gm, '')], ['a\nc\n', 'b\n'])
      assert.doesNotMatch(stderr, /warning|failed/)
    })

  isolatedTest(
    'without real pipes, a job shares the output, and the crontab gets a warning',
    async (cli) => {
      await crontabDueNow(cli, { job: '[ -f /dev/stdout ] && echo shared' }, 'SHELL=/bin/bash')
      const noShell = ['unshare', '--mount', '--propagation=private', 'bash']
      const start = (...args) => startIn(cli, 'mount --bind /dev/null /bin/sh; exec "$@" >>log', args, {}, noShell)
      const replica = start('--file=tab')
      await replica.waitForOutput(/reopens holdfast's output[\s\S]*"job" .* succeeded/)
      await stop(replica)
      assert.equal(read(cli, 'log'), 'shared\n')
      const prefixed = start('--prefix-output', 'k', '* * * * * *', '--', 'echo', 'hi')
      await eventually('two runs have written', () => read(cli, 'log').includes('[k] hi\n[k] hi\n'))
      assert.equal((await stop(prefixed)).stderr.match(/cannot open \/dev\/stdout/g)?.length, 1)
    },
    { skip: !canUnshare && 'needs the right to create a mount namespace' },
  )

  isolatedLinuxTest('jobs succeed after the reader has ended, and the loss is reported once', async (cli) => {
    const replica = startIn(cli, 'exec > >(:); wait $!; exec "$@"', [...EVERY_SECOND, 'seq 100000'])
    await replica.waitForOutput(/(?:(?:succeeded|failed)[\s\S]*){2}/)
    assert.doesNotMatch(replica.stderr(), /failed/)
    assert.equal(replica.stderr().match(/could not write to stdout \(EPIPE\)/g)?.length, 1)
    await stop(replica)
  })

  isolatedLinuxTest('output that is lost again after the log was emptied is reported again', async (cli) => {
    const replica = startIn(cli, 'ulimit -f 8192; exec "$@" >>log', [...EVERY_SECOND, 'head -c 9000000 /dev/zero'])
    await replica.waitForOutput(/being lost/)
    touch(cli, 'log')
    await replica.waitForOutput(/being lost[\s\S]*being lost/)
    await stop(replica)
  })

  isolatedLinuxTest('binary output that is in flight at the exit reaches a late reader unchanged', async (cli) => {
    const bytes = Buffer.concat([randomBytes(150_000), Buffer.from([0xc3])])
    writeFileSync(join(cli.directory, 'data'), bytes)
    await crontabDueNow(cli, { job: 'cat data' })
    const replica = startIn(cli, `exec "$@" > ${LATE_READER}`, ['--file=tab'])
    await replica.waitForOutput(/"job" .* succeeded/)
    replica.process.kill('SIGTERM')
    setTimeout(touch, 3_000, cli, 'go')
    assert.equal((await replica.ended).code, 0)
    assert.ok(read(cli, 'out') === bytes.toString('latin1'))
  })

  isolatedLinuxTest('the lines of a job stay whole in a full pipe that another program writes to', async (cli) => {
    const lines = (word) => `for i in $(seq 20000); do echo ${word.repeat(50)}; done`
    await crontabDueNow(cli, { job: `touch started; ${lines('a')}` })
    const other = `while [ ! -e started ] && [ -e "$HOME" ]; do sleep 0.01; done; ${lines('b')}`
    const slowReader = '>(exec dd bs=64 of=out status=none)'
    const replica = startIn(cli, `exec > ${slowReader}; (${other}) & exec "$@"`, ['--file=tab'])
    await eventually('all lines have arrived', () => read(cli, 'out').length === 2 * 20_000 * 51)
    await stop(replica)
    assert.deepEqual(new Set(read(cli, 'out').split('\n')), new Set(['a'.repeat(50), 'b'.repeat(50), '']))
  })

  isolatedLinuxTest('long lines of concurrent jobs stay whole in a log', async (cli) => {
    const lineOf = (key) => key.repeat(6_000)
    for (const key of 'ab') writeFileSync(join(cli.directory, key), `${lineOf(key)}\n`.repeat(1_000))
    const job = (key, other) =>
      `touch ${key}.up; until [ -e ${other}.up ]; do sleep 0.01; done; dd if=${key} bs=6001 status=none`
    await crontabDueNow(cli, { a: job('a', 'b'), b: job('b', 'a') })
    const replica = startIn(cli, 'exec "$@" >>log', ['--file=tab'])
    await replica.waitForOutput(/(?:succeeded[\s\S]*){2}/)
    await stop(replica)
    const lines = read(cli, 'log').split('\n')
    assert.deepEqual(
      ['a', 'b'].map((key) => lines.filter((line) => line === lineOf(key)).length),
      [1_000, 1_000],
    )
  })

  isolatedLinuxTest('a long line without an end appears while its job is still running', async (cli) => {
    await crontabDueNow(cli, { job: 'dd if=/dev/zero bs=6000 count=1 status=none; exec sleep 600' })
    const replica = startIn(cli, 'exec "$@" >>log', ['--file=tab'])
    await eventually('the output is in the log', () => read(cli, 'log').length === 6_000)
    await stop(replica)
  })

  isolatedLinuxTest('behind a stalled reader, jobs that write wait, and nothing is lost', async (cli) => {
    const noisy = Array.from(
      { length: 12 },
      (_, n) => `# name: n${n}\n* * * * * * echo >>runs; head -c 60000 /dev/zero\n`,
    )
    writeFileSync(join(cli.directory, 'tab'), `${noisy.join('')}# name: quiet\n* * * * * * echo >>quiet\n`)
    const replica = startIn(cli, `exec "$@" > ${LATE_READER}`, ['--file=tab', '--drain=1m'])
    await replica.waitForOutput(/cannot start yet \(nothing has read the output of its earlier runs; check /)
    const quietRuns = read(cli, 'quiet').length
    await eventually('the quiet job goes on', () => read(cli, 'quiet').length >= quietRuns + 3)
    const runs = read(cli, 'runs').length
    assert.ok(runs <= 19 + 2 * noisy.length, `${runs} runs`)
    touch(cli, 'go')
    await eventually('the jobs run again', () => read(cli, 'runs').length > runs)
    await stop(replica)
    assert.equal(read(cli, 'out').length, 60_000 * read(cli, 'runs').length)
  })

  isolatedLinuxTest('background work is waited for, and its output is passed on', async (cli) => {
    await crontabDueNow(cli, { job: '(sleep 1.5; printf late >/dev/stdout) &' })
    const replica = cli.start(['cron', '--file=tab'])
    await replica.waitForOutput(/"job" .* succeeded/)
    assert.equal((await stop(replica)).stdout, 'late')
  })

  isolatedLinuxTest('a dispatcher goes on writing after holdfast is killed', async (cli) => {
    await crontabDueNow(cli, { job: `timeout 60 sh -c 'until [ -e go ]; do sleep 0.1; done; echo alive' &` })
    const replica = cli.start(['cron', '--file=tab', '--leftovers=leave'])
    await replica.waitForOutput(/"job" .* succeeded/)
    replica.process.kill('SIGKILL')
    await replica.exited
    touch(cli, 'go')
    assert.equal((await replica.ended).stdout, 'alive\n')
  })

  isolatedLinuxTest('a process that outlives holdfast loses no output to a late reader', async (cli) => {
    await crontabDueNow(cli, { job: 'seq 600000 &' })
    const replica = startIn(cli, `exec "$@" > ${LATE_READER}`, ['--file=tab', '--leftovers=leave', '--on-success=:'])
    await replica.waitForOutput(/"job" .* succeeded/)
    replica.process.kill('SIGTERM')
    setTimeout(touch, 2_000, cli, 'go')
    await replica.ended
    assert.ok(read(cli, 'out') === sequence(600_000))
  })

  isolatedLinuxTest('a device is passed to the job as it is', async (cli) => {
    const replica = startIn(cli, 'exec "$@" >/dev/null', [...EVERY_SECOND, '[ -c /dev/fd/1 ] && [ -p /dev/fd/2 ]'])
    assert.equal((await replica.waitForOutput(/succeeded|failed/))[0], 'succeeded')
    await stop(replica)
  })

  isolatedLinuxTest('runs leave few descriptors open, and a low limit on them fails no run', async (cli) => {
    const jobs = Object.fromEntries(
      Array.from({ length: 40 }, (_, n) => [`k${n}`, 'readlink /dev/fd/1 /dev/fd/2; flock -s gate true']),
    )
    await crontabDueNow(cli, jobs)
    const gate = cli.spawn('flock', ['gate', 'sh', '-c', 'echo shut; exec cat'], { stdin: 'open' })
    await gate.waitForOutput(/shut/)
    const replica = startIn(cli, 'ulimit -n 160; exec "$@"', ['--file=tab'])
    const linksOf = (pid) => spawnSync('find', [`/proc/${pid}/fd`, '-printf', '%l\\n'], { encoding: 'utf8' }).stdout
    await replica.waitForOutput(/^(?:.*\]\n){80}/)
    gate.process.stdin.end()
    await eventually('all runs have succeeded', () => replica.stderr().match(/succeeded/g)?.length === 40)
    assert.equal(replica.stderr().match(/raise the limit on open files/g)?.length, 1)
    const used = replica.stdout().match(/^pipe:.*/gm)
    const kept = () =>
      linksOf(replica.pid)
        .match(/^pipe:.*/gm)
        .filter((pipe) => used.includes(pipe))
    assert.ok(used.length > 16)
    await eventually('only the spare pipes are open', () => kept().length <= 16)
    await stop(replica)
  })

  isolatedLinuxTest('later runs use the pipes of the first, and so need no further processes', async (cli) => {
    const replica = cli.start(['cron', ...EVERY_SECOND, 'readlink /dev/fd/1 /dev/fd/2'])
    await replica.waitForOutput(/^(?:pipe:.*\n){6}/)
    assert.equal(new Set((await stop(replica)).stdout.match(/^pipe:.*/gm)).size, 2)
  })

  isolatedLinuxTest('a pipe that a process keeps open is not given to another run', async (cli) => {
    const script = `readlink /dev/fd/1; timeout 60 sh -c 'until [ -e go ]; do sleep 0.1; done' &`
    const replica = cli.start(['cron', '--leftovers=leave', '--on-failure=:', ...EVERY_SECOND, script])
    const [pipes] = await replica.waitForOutput(/^(?:pipe:.*\n){3}/)
    touch(cli, 'go')
    await stop(replica)
    assert.equal(new Set(pipes.match(/^pipe:.*/gm)).size, 3)
  })

  isolatedLinuxTest('a job runs with few descriptors to spare', async (cli) => {
    const replica = startIn(cli, 'ulimit -n 48; exec "$@"', [...EVERY_SECOND, 'echo a >/dev/stdout'])
    await replica.waitForOutput(/(?:(?:succeeded|failed|cannot|could not)[\s\S]*){2}/)
    assert.doesNotMatch(replica.stderr(), /failed|cannot|could not/)
    await stop(replica)
  })
})
