import assert from 'node:assert/strict'
import { existsSync, readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { describe } from 'node:test'
import { connect } from '../../../src/connect/index.js'
import { alive, eventually, isolatedTest, ONE_LINE, pidsIn } from '../../support/cli/fixture.js'
import { registerEarlier, waitForStatus } from '../../support/cli/jobs.js'
import { waitForRegistration } from '../../support/cli/run-losses.js'

describe('cron', { concurrency: 2 }, () => {
  isolatedTest('a job that kills its process starts retries + 1 times in the whole fleet', async (cli) => {
    const { cron, plannedAt } = await registerEarlier(cli, 'k')
    const script = `echo "$HOLDFAST_PLANNED_AT $HOLDFAST_ATTEMPT"
      until [ -e die$HOLDFAST_ATTEMPT ]; do sleep 0.1; done
      kill -9 $PPID; sleep 300`
    const fleet = [1, 2, 3].map(() => cli.start(['cron', '--retries', '1', 'k', cron, '-c', script]))
    for (const attempt of [1, 2]) {
      await waitForStatus(cli, 'k', ({ runs }) => runs[0]?.attempt === attempt)
      const runner = () => fleet.find((each) => each.stdout().endsWith(` ${attempt}\n`))
      await eventually(`attempt ${attempt} has started`, () => runner() !== undefined)
      if (process.platform === 'linux') await waitForRegistration(cli, runner().pid)
      writeFileSync(join(cli.directory, `die${attempt}`), '')
      await runner().ended
    }
    await waitForStatus(cli, 'k', ({ state }) => state === 'failed')
    const { runs } = JSON.parse((await cli.run(['history', '--json', 'k'])).stdout)
    assert.deepEqual(
      runs.map(({ attempt, outcome }) => `${attempt} ${outcome}`),
      ['2 unknown', '1 unknown'],
    )
    await using leases = await connect(`sqlite:${cli.db}`)
    const again = await leases.once('k', { slot: plannedAt, waitMs: 60_000 }, () => {})
    assert.deepEqual(again, { ran: false, reason: 'done', outcome: 'unknown' })
    assert.match((await cli.run(['history', 'k'])).stdout, /^why .* has no recorded end: its process died/m)
    for (const each of fleet) each.process.kill('SIGTERM')
    const results = await Promise.all(fleet.map(({ ended }) => ended))
    assert.deepEqual(results.map(({ code, signal, stdout }) => `${signal ?? code} ${stdout}`).sort(), [
      '0 ',
      `SIGKILL ${plannedAt.toISOString()} 1\n`,
      `SIGKILL ${plannedAt.toISOString()} 2\n`,
    ])
  })

  isolatedTest(
    'a shutdown costs no retry, even in the last attempt, but a failure during a drain does',
    async (cli) => {
      const { cron } = await registerEarlier(cli, 'k')
      const script = `[ $HOLDFAST_ATTEMPT = 2 ] && trap 'exit 3' TERM
      echo "ready $$"
      until [ -e fail$HOLDFAST_ATTEMPT ]; do sleep 0.1; done; exit 1`
      const fail = (attempt) => writeFileSync(join(cli.directory, `fail${attempt}`), '')
      const start = async (...flags) => {
        const options = ['--retries=1', '--retry-delay=10ms', '--on-failure=echo $HOLDFAST_ATTEMPT >> alerts', ...flags]
        const replica = cli.start(['cron', ...options, 'k', cron, '-c', script])
        const [, pid] = await replica.waitForOutput(/^ready (\d+)\n/m)
        replica.process.kill('SIGTERM')
        return { replica, pid: Number(pid) }
      }
      const ending = async ({ replica }) => (await replica.ended).stderr

      const first = await start('--drain=5m')
      await first.replica.waitForOutput(/waiting up to/)
      fail(1)
      assert.match(await ending(first), /\(attempt 1 of 2\) failed .*; it is retried/)
      assert.match(
        await ending(await start()),
        /\(attempt 2 of 2\) failed with exit code 3 .* without using up a retry/,
      )
      assert.match((await cli.run(['history', 'k'])).stdout, /attempt 3 of 3/)
      // A service manager can signal the command as well, although holdfast would let it finish.
      const third = await start('--drain=5m')
      await third.replica.waitForOutput(/waiting up to/)
      process.kill(third.pid, 'SIGTERM')
      assert.match(await ending(third), /\(attempt 3 of 3\) failed .* without using up a retry/)
      const last = await start('--drain=5m')
      await last.replica.waitForOutput(/waiting up to/)
      fail(4)
      assert.match(await ending(last), /\(attempt 4 of 4\) failed with exit code 1 after [^;\n]*$/m)
      assert.equal(readFileSync(join(cli.directory, 'alerts'), 'utf8'), '4\n')
    },
  )

  isolatedTest('waits for a held key, retries a lost run, and terminates what the command leaves', async (cli) => {
    const { cron } = await registerEarlier(cli, 'k')
    await using leases = await connect(`sqlite:${cli.db}`)
    const held = await leases.acquire('k', { label: 'deploy', ttlMs: 60_000 })
    const script = 'sleep 300 & echo pid $!; [ $HOLDFAST_ATTEMPT = 2 ] || wait'
    const flags = ['--retries=1', '--leftovers=kill', '--json-log=log', '--metrics-listen=0']
    const replica = cli.start(['cron', ...flags, 'k', cron, '-c', script])
    await replica.waitForOutput(/deploy holds the key/)
    assert.match((await cli.run(['history', 'k'])).stdout, /^why +no start is recorded yet.*^lease .* held by deploy/ms)
    await held.release()
    await replica.waitForOutput(/^pid/)
    await leases.revoke('k')
    await replica.waitForOutput(/\(attempt 1 of 2\) lost its lease after/)
    await replica.waitForOutput(/\(attempt 2 of 2\) succeeded after .*; the next run is at/)
    assert.deepEqual(pidsIn(replica.stdout()).map(alive), [false, false])
    const [url] = await replica.waitForOutput(/http:\S+/)
    const scrape = await fetch(url)
    assert.equal(scrape.headers.get('content-encoding'), 'gzip')
    const metrics = await scrape.text()
    const plain = await fetch(url, { headers: { 'accept-encoding': 'gzip;q=0' } })
    assert.equal(plain.headers.get('content-encoding'), null)
    assert.match(await plain.text(), /^# HELP /)
    for (const outcome of ['lost', 'succeeded'])
      assert.ok(metrics.includes(`holdfast_job_runs_total{key="k",outcome="${outcome}"} 1\n`), metrics)
    assert.match(metrics, /^holdfast_job_overdue\{key="k"\} 0$/m)
    replica.process.kill('SIGINT')
    assert.equal(await replica.exited, 0)
    const log = readFileSync(join(cli.directory, 'log'), 'utf8')
      .trim()
      .split('\n')
      .map((line) => JSON.parse(line))
    const steps = log.filter(({ event }) => ['scheduled', 'due', 'acquired', 'outcome'].includes(event))
    assert.equal(
      steps.map(({ event, outcome }) => outcome ?? event).join(' '),
      'scheduled due acquired lost due acquired completed scheduled interrupted',
    )
    assert.ok(log.some(({ event, because }) => event === 'delayed' && because === 'held'))
  })

  isolatedTest('forwards a signal, and records the exit status before it exits', async (cli) => {
    const { cron } = await registerEarlier(cli, 'k')
    const replica = cli.start(['cron', 'k', cron, '-c', `trap 'exit 5' TERM; echo up; while :; do sleep 0.1; done`])
    await replica.waitForOutput(/^up/)
    assert.match((await cli.run(['show', 'k'])).stdout, /^state +held$/m)
    replica.process.kill('SIGTERM')
    assert.equal(await replica.exited, 5)
    assert.match((await cli.run(['jobs'])).stdout, /^k +failed .* failed \(exit status 5\)/m)
  })

  isolatedTest('a missed time is explained without a live process, and reported by the next one', async (cli) => {
    const { cron } = await registerEarlier(cli, 'k', ['--catch-up', '1m'])
    const check = await cli.run(['jobs', '--check'])
    assert.equal(check.code, 1)
    assert.match(check.stderr, /no start is recorded .*, and no scheduler has confirmed the job since/)
    const replica = cli.start(['cron', '-q', '--catch-up', '1m', 'k', cron, '--', 'echo', 'ran'], {
      env: { HOLDFAST_STORE: `sqlite:${cli.db}` },
    })
    await replica.waitForOutput(/missed the run of "k"/)
    await waitForStatus(cli, 'k', ({ nextRunAt }) => Number(nextRunAt) > Date.now())
    replica.process.kill('SIGTERM')
    const { code, stdout, stderr } = await replica.ended
    assert.deepEqual([code, stdout], [0, ''])
    assert.match(stderr, ONE_LINE)
  })

  isolatedTest('warns, even with -q, about a zone that the host does not use', async (cli) => {
    const store = `--store=sqlite:${cli.db}`
    const cases = [
      [['a', '0 3 */2 * 1'], 'Europe/London', ['DEFAULT_TIME_ZONE']],
      [['b', '0 3 * * *', store], 'UTC', []],
      [['c', '*/5 * * * *', store], 'Europe/Berlin', []],
      [['d', 'CRON_TZ=Asia/Tokyo 0 3 * * *', store], 'Europe/Berlin', []],
    ] as const
    for (const [args, TZ, expected] of cases) {
      const replica = cli.start(['cron', '-q', ...args, '--', 'true'], { env: { TZ } })
      await waitForStatus(cli, args[0], () => true)
      replica.process.kill('SIGTERM')
      const { stderr } = await replica.ended
      assert.deepEqual(stderr.match(/(?<=\[HOLDFAST_)\w+/g) ?? [], expected, stderr)
    }
  })

  isolatedTest('bad input ends it at once, and stores nothing', async (cli) => {
    writeFileSync(join(cli.directory, 'plain'), 'this is neither a program nor a database\n'.repeat(50))
    const cases = [
      [['k', '61 * * * *', '--', 'true'], 64, /check the minute field/],
      [['k', '30', '2', '--', 'true'], 64, /quote the expression/],
      [['30 2 * * *', 'k', '--', 'true'], 64, /the key comes before the cron expression/],
      [['--timeout', '1h', 'k', '@daily', '--', 'true'], 64, /use --max-hold/],
      [['--tz=UTC', 'k', '@daily', '--', 'true'], 64, /use --time-zone/],
      [['--time-zone=Mars', 'k', '@daily', '--', 'true'], 64, /--time-zone must be an IANA name/],
      [['--retries=-1', 'k', '@daily', '--', 'true'], 64, /--retries must be an integer/],
      [['--catch-up=0', 'k', '@daily', '--', 'true'], 64, /--catch-up must be at least 1s/],
      [['--catch-up=0s', 'k', '@daily', '--', 'true'], 64, /--catch-up must be at least 1s/],
      [['--', '-k', '@daily', '--', './missing'], 127, /command not found: .\/missing/],
      [['k', '@daily', '--', './plain'], 126, /is not executable/],
      [['-q', '--store=sqlite:plain', 'k', '@daily', '--', 'true'], 78, /plain/],
    ] as const
    for (const [args, expected, message] of cases) {
      const { code, stderr } = await cli.run(['cron', ...args])
      assert.equal(code, expected, stderr)
      assert.match(stderr, message)
    }
    assert.ok(!existsSync(cli.db))
  })
})
