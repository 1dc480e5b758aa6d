import assert from 'node:assert/strict'
import { existsSync, mkdirSync, readFileSync, realpathSync, writeFileSync } from 'node:fs'
import { userInfo } from 'node:os'
import { dirname, join } from 'node:path'
import { describe } from 'node:test'
import { connect } from '../../../src/connect/index.js'
import { schedule } from '../../../src/jobs/schedule/index.js'
import { alive, isolatedTest, ONE_LINE } from '../../support/cli/fixture.js'
import { crontabDueNow, WAITING, waitForStatus } from '../../support/cli/jobs.js'
import { until } from '../../support/waiting/until.js'

const go = (cli, key: string) => writeFileSync(join(cli.directory, `go-${key}`), '')
const pidOf = async (replica, key: string) => Number((await replica.waitForOutput(new RegExp(`up ${key} (\\d+)`)))[1])

describe('cron --file', { concurrency: 2 }, () => {
  isolatedTest("one job's end, loss and clean-up leave the others alone", async (cli) => {
    const home = join(realpathSync(cli.directory), 'home')
    mkdirSync(home)
    const env = `echo "env $A $PWD $(cat)"; sleep 300 & echo left $!; ${WAITING}%in\\%put`
    const jobs = { ends: env, lost: WAITING, stays: `echo "stdin [$(cat)]"; ${WAITING}` }
    await crontabDueNow(cli, jobs, `A=" a"\nHOME=${home}`)
    const replica = cli.start(['cron', '--file=tab', '--leftovers=kill', '--json-log=log', '--metrics-listen=0'], {
      input: 'not for a job',
      env: { SHELL: '/bin/false' },
    })
    const [, , stays] = await Promise.all(Object.keys(jobs).map((key) => pidOf(replica, key)))
    assert.ok(replica.stdout().includes(`env  a ${home} in%put\n`), replica.stdout())
    assert.match(replica.stdout(), /^stdin \[\]$/m)
    replica.process.kill('SIGUSR1')
    writeFileSync(join(home, 'go-ends'), '')
    await replica.waitForOutput(/the run of "ends" .* succeeded/)
    assert.match(replica.stderr(), /"ends": sent SIGTERM to the processes that the command left/)
    assert.ok(!alive(Number(/left (\d+)/.exec(replica.stdout())[1])))
    await using leases = await connect(`sqlite:${cli.db}`)
    await leases.revoke('lost')
    await replica.waitForOutput(/the run of "lost" .* lost its lease/)
    assert.ok(alive(stays))
    assert.deepEqual(replica.stdout().match(/^TERM.*/gm), ['TERM lost'])
    const metrics = await (await fetch((await replica.waitForOutput(/http:\S+/))[0])).text()
    for (const series of [
      'key="ends",outcome="succeeded"} 1',
      'key="lost",outcome="lost"} 1',
      'key="stays",outcome="lost"} 0',
    ])
      assert.ok(metrics.includes(`holdfast_job_runs_total{${series}\n`), metrics)
    replica.process.kill('SIGTERM')
    assert.equal((await replica.ended).code, 0)
    const log = readFileSync(join(cli.directory, 'log'), 'utf8')
      .trim()
      .split('\n')
      .map((line) => JSON.parse(line))
    const steps = (key: string | null) =>
      log
        .filter((line) => line.key === key && ['due', 'acquired', 'lost', 'outcome'].includes(line.event))
        .map(({ event, outcome, exitCode }) => (outcome ? `${outcome}:${exitCode}` : event))
        .join(' ')
    assert.deepEqual(['ends', 'lost', 'stays', null].map(steps), [
      'due acquired completed:0',
      'due acquired lost lost:76',
      'due acquired completed:9',
      'interrupted:0',
    ])
  })

  isolatedTest('a reload neither stops nor repeats a run, and a bad file changes nothing', async (cli) => {
    const { write } = await crontabDueNow(cli, { edited: WAITING, moved: WAITING, back: WAITING, gone: WAITING })
    const replica = cli.start(['cron', '--file=tab'])
    const keys = ['edited', 'moved', 'back', 'gone']
    const pids = await Promise.all(keys.map((key) => pidOf(replica, key)))
    const reload = (pattern: RegExp) => replica.process.kill('SIGHUP') && replica.waitForOutput(pattern)
    write({ edited: 'true', moved: 'true' }, { moved: '61 * * * *' })
    await reload(/did not reload, and keeps the previous jobs: tab, line 5/)
    const jobs = { edited: 'echo again', moved: 'echo new times', added: 'true' }
    const times = { moved: '* * * * * *', added: '@yearly' }
    write(jobs, times)
    await reload(/reloaded tab: 1 added, 2 changed, 2 removed/)
    await replica.waitForOutput(/"gone" has left tab.*: holdfast history --clear gone/)
    write({ ...jobs, back: 'echo again' }, times)
    await reload(/reloaded tab: 1 added, 0 changed, 0 removed/)
    assert.deepEqual(pids.map(alive), [true, true, true, true])
    for (const key of keys) go(cli, key)
    await replica.waitForOutput(/(?:new times\n.*){2}/s)
    for (const key of keys) await replica.waitForOutput(new RegExp(`the run of "${key}" .* succeeded`))
    replica.process.kill('SIGTERM')
    const { code, stdout, stderr } = await replica.ended
    assert.equal(code, 0)
    assert.doesNotMatch(stdout, /TERM|again/)
    assert.equal(stdout.match(/^up/gm).length, 4)
    assert.deepEqual(
      keys.map((key) => stderr.split(`scheduled "${key}"`).length - 1),
      [1, 2, 2, 1],
    )

    writeFileSync(join(cli.directory, 'tab'), '# Nothing for now.\n')
    const next = cli.start(['cron', '--file=tab'])
    await next.waitForOutput(/"moved" is in the store, but not in tab.*: holdfast history --clear moved/)
    next.process.kill('SIGTERM')
    assert.equal(await next.exited, 0)
  })

  isolatedTest('does not suggest clearing a job that another process schedules', async (cli) => {
    mkdirSync(dirname(cli.db), { recursive: true })
    await using leases = await connect(`sqlite:${cli.db}`)
    const [, retired] = ['live', 'retired'].map((key) => schedule(leases, key, { cron: '0 0 29 2 *' }, () => {}))
    const hasReplica = async (key) => (await leases.history(key, { details: true }))?.replicas?.state === 'present'
    await until('both jobs have a replica', async () => (await hasReplica('live')) && hasReplica('retired'))
    await retired.stop()
    await until('one job has none', async () => !(await hasReplica('retired')))
    writeFileSync(join(cli.directory, 'tab'), '# Nothing for now.\n')
    const replica = cli.start(['cron', '--file=tab'])
    await replica.waitForOutput(/--clear retired/)
    replica.process.kill('SIGTERM')
    assert.doesNotMatch((await replica.ended).stderr, /"live"/)
  })

  isolatedTest('--drain lets a run finish, starts nothing new, and ends at a second signal', async (cli) => {
    const { write } = await crontabDueNow(cli, { quick: WAITING, slow: WAITING, waits: 'echo started' })
    await using leases = await connect(`sqlite:${cli.db}`)
    const held = await leases.acquire('waits', { ttlMs: 60_000 })
    const replica = cli.start(['cron', '--file=tab', '--drain=1h'])
    await Promise.all(['quick', 'slow'].map((key) => pidOf(replica, key)))
    replica.process.kill('SIGTERM')
    await replica.waitForOutput(/waiting up to 1h.* for "quick", "slow" to finish/)
    await held.release()
    write({ other: 'echo started' }, { other: '* * * * * *' })
    replica.process.kill('SIGHUP')
    go(cli, 'quick')
    await waitForStatus(cli, 'quick', ({ state }) => state === 'ok')
    assert.doesNotMatch(replica.stdout(), /TERM/)
    replica.process.kill('SIGTERM')
    const { code, stdout } = await replica.ended
    assert.deepEqual([code, stdout.match(/^(?:TERM|started).*/gm)], [0, ['TERM slow']])
  })

  isolatedTest('a command that ignores TERM is killed after the drain and the grace period', async (cli) => {
    await crontabDueNow(cli, { deaf: 'trap "" TERM; echo pid $$; echo up deaf $$; sleep 20' })
    const replica = cli.start(['cron', '--file=tab', '--drain=100ms', '--grace=100ms'])
    await pidOf(replica, 'deaf')
    replica.process.kill('SIGTERM')
    assert.match(
      (await replica.ended).stderr,
      /"deaf": sent SIGKILL.*\n.*failed with exit code 137.*process shut down.*raise --drain/,
    )
  })

  isolatedTest('--dry-run and wrong input need no store', async (cli) => {
    const { username } = userInfo()
    const file = `MAILTO=ops\n# name: a\n30 2 * * * ${username} a\nCRON_TZ=Asia/Tokyo\n@daily ${username} b -psecret\n`
    writeFileSync(join(cli.directory, 'tab'), file)
    const env = { TZ: 'Europe/Berlin' }
    const { code, stdout, stderr } = await cli.run(['cron', '--dry-run', '--system', '--time-zone=UTC', '--file=tab'], {
      env,
    })
    assert.equal(code, 0, stderr)
    assert.match(stdout, /^a +30 2 \* \* \* +UTC(?: +\w{3} \S+ 02:30:00 \+0000){3}$/m)
    assert.match(stdout, /^b-\w{8} +@daily +Asia\/Tokyo(?: +\w{3} \S+ 00:00:00 \+0900){3}$/m)
    assert.match(stderr, /line 1: .*--on-failure.*\n.*line 5: .*new job/)
    assert.doesNotMatch(stdout + stderr, /secret/)
    assert.match((await cli.run(['cron', '--dry-run', '--time-zone=Asia/Tokyo', 'k', '@daily'])).stdout, /^k .*Tokyo/m)
    for (const [args, pattern, shape = ONE_LINE] of [
      [['--file=tab'], /line 3: .*--system/, /^(holdfast: .+\n){2}$/],
      [['--file=/dev/zero'], /larger than 1 MiB/],
      [['--file=tab', 'k'], /give no key/],
      [['--dry-run'], /needs a key/],
    ] as const) {
      const result = await cli.run(['cron', ...args])
      assert.equal(result.code, 64, result.stderr)
      assert.match(result.stderr, pattern)
      assert.match(result.stderr, shape)
    }
    assert.ok(!existsSync(cli.db))
  })
})
