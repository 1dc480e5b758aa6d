/** Tests pause, resume and trigger, and how the other commands show their effect. */
import assert from 'node:assert/strict'
import { existsSync, readFileSync, writeFileSync } from 'node:fs'
import { hostname, userInfo } from 'node:os'
import { describe } from 'node:test'
import { connect } from '../../../src/connect/index.js'
import { schedule } from '../../../src/jobs/schedule/index.js'
import { isolatedTest, MAIN } from '../../support/cli/fixture.js'
import { registerEarlier, waitForStatus } from '../../support/cli/jobs.js'

const codes = (results) => results.map(({ code }) => code)

describe('pause, resume and trigger', { concurrency: 2 }, () => {
  isolatedTest('cron warns of every trigger that expires', async (cli) => {
    const cron = `0 ${(new Date().getUTCHours() + 12) % 24} * * *`
    const replica = cli.start(['cron', '--catch-up', '1s', 'k', cron, '--', 'true'])
    await replica.waitForOutput(/the next run is at/)
    await waitForStatus(cli, 'k', () => true)
    await using leases = await connect(`sqlite:${cli.db}`, { ttlMs: 60_000 })
    await using _held = await leases.acquire('k')
    for (const count of [1, 2]) {
      await leases.triggerJob('k')
      await replica.waitForOutput(new RegExp(`(HOLDFAST_TRIGGER_EXPIRED.*){${count}}`, 's'))
    }
    replica.process.kill('SIGTERM')
    assert.equal((await replica.ended).stderr.match(/HOLDFAST_TRIGGER_EXPIRED/g).length, 2)
  })

  isolatedTest('an unknown key and bad input are refused, and create no lease file', async (cli) => {
    const results = await Promise.all(
      [
        ['pause', 'k'],
        ['resume', 'k'],
        ['trigger', '--json', 'k'],
        ['pause', '--reason', 'é'.repeat(129), 'k'],
        ['trigger', '--planned-at', '2026-03-04T02:30', 'k'],
      ].map((args) => cli.run(args)),
    )
    assert.deepEqual([codes(results), existsSync(cli.db)], [[1, 1, 1, 64, 64], false])
    assert.match(results[2].stderr, /no job .* has the key "k" \(store: .*leases\.db/)
    assert.match(results[3].stderr, /--reason .*256/)
  })

  isolatedTest('a pause is shown as text, passes the check, outlasts --clear and leaves the slot free', async (cli) => {
    const env = { HOLDFAST_STORE: `sqlite:${cli.directory}/jobs.db` }
    const holdfast = (...args: string[]) => cli.run(args, { env })
    await using leases = await connect(env.HOLDFAST_STORE)
    await assert.rejects(leases.once('backup', { slot: 'a' }, () => Promise.reject(new RangeError())))
    const reason = 'disk\n\x1b[2J\u202e'
    const [typo, paused, trigger] = await Promise.all([
      holdfast('pause', 'bakup'),
      holdfast('pause', '--json', '--for', '2h', '--reason', reason, 'backup'),
      holdfast('trigger', 'backup'),
    ])
    assert.deepEqual(codes([typo, paused, trigger]), [1, 0, 1])
    assert.match(typo.stderr, /did you mean "backup"/)
    assert.match(trigger.stderr, /has no schedule/)
    const { since, until, ...rest } = JSON.parse(paused.stdout)
    assert.deepEqual(rest, { key: 'backup', by: `${userInfo().username}@${hostname()}`, reason })
    assert.equal(Date.parse(until) - Date.parse(since), 7_200_000)

    const log = `${cli.directory}/log`
    const [jobs, history, run] = await Promise.all([
      holdfast('jobs', '--check'),
      holdfast('history', 'backup'),
      holdfast('run', '--slot', 'b', '--json-log', log, 'backup', '-c', 'echo ran'),
    ])
    const clear = await holdfast('history', '--clear', 'backup')
    assert.deepEqual([codes([jobs, history, run, clear]), run.stdout], [[0, 0, 75, 0], ''])
    for (const text of [jobs.stdout, history.stdout, run.stderr, clear.stderr])
      assert.match(text, /paused by \S+@\S+ from \d.* until \d.* \(disk\\n\\x1b\[2J\\u202e\)/)
    for (const text of [history.stdout, run.stderr, clear.stderr]) assert.match(text, /holdfast resume backup$/m)
    assert.match(jobs.stdout, /^backup +paused /m)
    assert.doesNotMatch(run.stderr + history.stdout, /--slot/)
    assert.equal(JSON.parse(readFileSync(log, 'utf8').trim().split('\n').at(-1)).outcome, 'paused')
    assert.match((await holdfast('jobs', '--metrics')).stdout, /^holdfast_job_paused\{key="backup"\} 1$/m)

    const resumed = await holdfast('resume', '--json', 'backup')
    assert.deepEqual(JSON.parse(resumed.stdout), { key: 'backup', resumed: true })
    assert.equal((await leases.once('backup', { slot: 'b' }, () => {})).ran, true)
  })

  isolatedTest('stop names waiting triggers, and --cancel-triggers withdraws them and ends a wait', async (cli) => {
    await registerEarlier(cli, 'k')
    const waiting = cli.run(['trigger', '--label', 'ana', '--wait', 'forever', 'k'])
    await waitForStatus(cli, 'k', ({ triggers }) => triggers)
    const [text, json] = await Promise.all([cli.run(['stop', 'k']), cli.run(['stop', '--json', 'k'])])
    assert.match(text.stderr, /the trigger by ana for .* is still waiting.*\n.*holdfast stop .*--cancel-triggers/)
    const { outcome, triggers } = JSON.parse(json.stdout)
    assert.deepEqual(
      [outcome, triggers.length, triggers[0].by, triggers[0].withdrawn],
      ['not-running', 1, 'ana', undefined],
    )

    const cancelled = await cli.run(['stop', '--cancel-triggers', 'k'])
    const [waited, again] = await Promise.all([waiting, cli.run(['stop', '--cancel-triggers', '--json', 'k'])])
    for (const { stderr } of [cancelled, waited]) assert.match(stderr, /was withdrawn, and will not run/)
    assert.deepEqual(JSON.parse(again.stdout), { key: 'k', outcome: 'not-running' })
    assert.deepEqual(codes([text, json, cancelled, waited, again]), [1, 1, 0, 1, 1])
  })

  isolatedTest('cron --idle-poll never runs its job, shows when it wakes, and refuses a trigger', async (cli) => {
    const { cron } = await registerEarlier(cli, 'k')
    const replica = cli.start(['cron', '--idle-poll', 'never', '--jitter', '1m', 'k', cron, '--', 'true'])
    await waitForStatus(cli, 'k', ({ state }) => state === 'ok')
    const [trigger, history, zero] = await Promise.all([
      cli.run(['trigger', 'k']),
      cli.run(['history', 'k']),
      cli.run(['cron', '--idle-poll', '0', 'k', cron, '--', 'true']),
    ])
    replica.process.kill('SIGTERM')
    assert.deepEqual(codes([trigger, history, zero, await replica.ended]), [1, 0, 64, 0])
    assert.match(trigger.stderr, /sleep until .* start a replica without/)
    assert.match(history.stdout, /^asleep until +\d/m)
  })

  isolatedTest('a planned time that is queued, is running or has succeeded needs --force', async (cli) => {
    const trigger = (day: string, ...flags: string[]) =>
      cli.run(['trigger', '--planned-at', `2026-03-${day}T01:30Z`, ...flags, 'k'])
    const assertRefused = async (reason: RegExp) => {
      const { code, stderr } = await trigger('04')
      assert.equal(code, 1, stderr)
      assert.match(stderr, reason)
      assert.match(stderr, /add --force/)
    }
    const script = 'echo "up $HOLDFAST_PLANNED_AT"; until [ -e go ]; do sleep 0.1; done'
    const first = cli.start(['cron', 'k', '0 0 29 2 *', '--', 'true'])
    await waitForStatus(cli, 'k', ({ schedule }) => schedule)
    first.process.kill('SIGTERM')
    await first.ended
    assert.deepEqual(codes(await Promise.all([trigger('04'), trigger('04')])).sort(), [0, 1])
    await assertRefused(/is queued/)
    const replica = cli.start(['cron', '--idle-poll', '1s', 'k', '0 0 29 2 *', '-c', script])
    await replica.waitForOutput(/^up /m)
    await assertRefused(/is in progress/)
    writeFileSync(`${cli.directory}/go`, '')
    await waitForStatus(cli, 'k', ({ runs }) => runs[0]?.outcome === 'succeeded')
    await assertRefused(/has succeeded/)
    assert.deepEqual(codes([await trigger('05'), await trigger('04', '--force', '--wait', '1m')]), [0, 0])
    replica.process.kill('SIGTERM')
    assert.equal((await replica.ended).stdout.match(/^up 2026-03-04/gm).length, 2)
  })

  isolatedTest('the next planned time and the later ones need --force', async (cli) => {
    const replica = cli.start(['cron', '--time-zone', 'UTC', 'k', '0 0 29 2 *', '--', 'true'])
    await waitForStatus(cli, 'k', ({ schedule }) => schedule)
    replica.process.kill('SIGTERM')
    await replica.ended
    const { nextRunAt } = JSON.parse((await cli.run(['history', '--json', 'k'])).stdout)
    const trigger = (time: string, ...flags: string[]) => cli.run(['trigger', '--planned-at', time, ...flags, 'k'])
    for (const { code, stderr } of await Promise.all([trigger(nextRunAt), trigger('2096-02-29T00:00Z')])) {
      assert.equal(code, 1, stderr)
      assert.match(stderr, /is still planned.*add --force/)
    }
    assert.deepEqual(codes([await trigger('2096-03-01T00:00Z'), await trigger(nextRunAt, '--force')]), [0, 0])
  })

  isolatedTest('--force keeps exactly the time that is named, also as it is printed for a trigger', async (cli) => {
    const replica = cli.start(['cron', '--idle-poll', '1s', 'k', '0 0 29 2 *', '-c', 'echo $HOLDFAST_PLANNED_AT'])
    await waitForStatus(cli, 'k', ({ schedule }) => schedule)
    const trigger = (...flags: string[]) => cli.run(['trigger', '--wait', '1m', ...flags, 'k'])
    const [, printed] = /triggered "k" for (.*) \(store/.exec((await trigger()).stderr)
    const [, listed] = /TRIGGERED BY\n(\S+ \S+ \S+) /.exec((await cli.run(['history', 'k'])).stdout)
    for (const time of [printed, listed]) assert.match((await trigger('--planned-at', time)).stderr, /has succeeded/)
    // A whole second, and a time that has run, are what a trigger without a time would avoid.
    const whole = '2026-03-04T01:30:00.000Z'
    for (const time of [listed, whole]) assert.equal((await trigger('--force', '--planned-at', time)).code, 0)
    replica.process.kill('SIGTERM')
    const [first, ...forced] = (await replica.ended).stdout.trim().split('\n')
    assert.deepEqual(forced, [first, whole])
  })

  isolatedTest('the remedy that history suggests reruns the planned time, and --wait reports the end', async (cli) => {
    const { cron, plannedAt } = await registerEarlier(cli, 'k')
    const command = `echo $HOLDFAST_PLANNED_AT; test -e ${cli.directory}/fixed || exit 3`
    const replica = cli.start(['cron', '--label', 'web-1', 'k', cron, '-c', command])
    await waitForStatus(cli, 'k', ({ runs }) => runs[0]?.outcome === 'failed')
    const [, remedy] = /^to rerun +holdfast (.*)$/m.exec((await cli.run(['history', 'k'])).stdout)
    assert.equal(remedy, `trigger --planned-at ${plannedAt.toISOString()} k`)
    const rerun = (...flags: string[]) => cli.run([...remedy.split(' '), '--wait', '1m', '--label', 'ann', ...flags])
    const failed = await rerun()
    assert.match(failed.stderr, /the triggered run of "k" failed \(exit status 3\) on web-1; see holdfast history k/)
    writeFileSync(`${cli.directory}/fixed`, '')
    const succeeded = await rerun('--json')
    assert.deepEqual([JSON.parse(succeeded.stdout).run.label, succeeded.stderr], ['web-1', ''])
    const [jobs, history] = await Promise.all([cli.run(['jobs', '--check']), cli.run(['history', 'k'])])
    assert.deepEqual(codes([failed, succeeded, jobs]), [1, 0, 0])
    assert.match(jobs.stdout, /^k +ok .* succeeded, triggered /m)
    assert.match(history.stdout, /TRIGGERED BY\n.* succeeded .* ann\n.* failed .* ann\n.* failed .* -\n$/)
    replica.process.kill('SIGTERM')
    assert.equal((await replica.ended).stdout, `${plannedAt.toISOString()}\n`.repeat(3))
  })

  isolatedTest('a trigger that no host takes is pending, and a ninth is refused', async (cli) => {
    const env = { HOLDFAST_STORE: `sqlite:${cli.directory}/jobs.db` }
    await using leases = await connect(env.HOLDFAST_STORE, { label: 'script', onWarning() {} })
    const job = schedule(leases, 'k', { cron: '0 0 29 2 *' }, () => {})
    await waitForStatus(cli, 'k', () => true, env)
    await job.stop()
    // A caller without a history ignores triggers.
    await leases.once('k', { slot: 'bare', history: false, waitMs: 30_000 }, () => {})
    const pending = await cli.run(['trigger', '--wait', '100ms', '--label', 'ann\x1b', 'k'], { env })
    assert.match(pending.stderr, /triggered "k" for .*\n.*no replica is .*\n.*is still pending, and can start until/)
    assert.match(pending.stderr, /^holdfast: warning: .*\[HOLDFAST_OLD_REPLICA\]$/m)
    for (let count = 1; count < 8; count++) await leases.triggerJob('k')
    const [jobs, history, ninth] = await Promise.all(
      ['jobs', 'history', 'trigger'].map((command) => cli.run([command, 'k'], { env })),
    )
    assert.deepEqual(codes([pending, ninth]), [75, 75])
    for (const { stdout } of [jobs, history]) assert.match(stdout, /triggered by ann\\x1b for .*, waiting for a host/)
  })
})

describe('stop, recorded output and replicas', { concurrency: 2 }, () => {
  isolatedTest('a command is stopped without a retry, and the end of its last replica is shown', async (cli) => {
    const { cron } = await registerEarlier(cli, 'k')
    const script = 'trap "echo cleaned up; exit 0" TERM; echo working; while :; do sleep 0.2; done'
    const daemon = cli.start(['cron', '--retries=3', '--record-output', '--label=web-1', 'k', cron, '-c', script])
    await daemon.waitForOutput(/working/)
    const stop = await cli.run(['stop', '--wait=1m', '--label=ana', 'k'])
    assert.deepEqual([stop.code, /stopped the run of "k" on web-1/.test(stop.stderr)], [0, true], stop.stderr)
    await daemon.waitForOutput(/ana has asked.*exit code 143 after \S+; the next run is at/s)
    assert.equal((await cli.run(['stop', 'k'])).code, 1)
    daemon.process.kill('SIGTERM')
    await daemon.ended
    const results = await Promise.all(['history', 'jobs', 'trigger'].map((command) => cli.run([command, 'k'])))
    assert.deepEqual(codes(results), [0, 0, 0])
    for (const { stdout, stderr } of results) assert.match(stdout + stderr, /no replica is running/)
    assert.match(
      results[0].stdout,
      /^last failure +failed \(stopped by ana\) on web-1.*^message +working$.*^ +cleaned up$/ms,
    )
    assert.match(results[0].stdout, /web-1 is stopped \(holdfast \d/)
  })

  isolatedTest('a stopped named slot runs again with --retry, but a stopped period stays used', async (cli) => {
    const script = 'trap "exit 0" TERM; echo working; while :; do sleep 0.2; done'
    const cases = [
      ['named', ['--slot=v42', '--retry'], /runs its slot again/, [0, 75]],
      ['once', ['--slot=v42'], /if it had --retry/, [1, 1]],
      ['period', ['--once-per=1830d', '--retry'], /it is not retried/, [75, 75]],
    ] as const
    const check = async ([key, flags, message, expected]: (typeof cases)[number]) => {
      const args = ['run', '--ttl=30s', ...flags, key]
      const first = cli.start([...args, '-c', script])
      await first.waitForOutput(/working/)
      await waitForStatus(cli, key, ({ state }) => state === 'running')
      assert.match((await cli.run(['stop', '--wait=1m', key])).stderr, message)
      assert.equal(await first.exited, 143)
      const again = () => cli.run([...args, '--', 'true'])
      assert.deepEqual(codes([await again(), await again()]), expected, key)
    }
    await Promise.all(cases.map(check))
  })

  isolatedTest('run stores the end of the output only if asked, and history shows it as text', async (cli) => {
    const script = 'seq 5000; printf "no space\\033[2J\\n"; exit 3'
    for (const flags of [[], ['--record-output']]) {
      const run = await cli.run(['run', `--slot=${flags.length}`, ...flags, 'k', '-c', script])
      assert.deepEqual([run.code, run.stdout.split('\n').length], [3, 5_002])
      const { stdout } = await cli.run(['history', 'k'])
      assert.equal(/ 5000\n +no space\\x1b\[2J$/m.test(stdout), flags.length > 0, stdout)
    }
  })
})

isolatedTest('a command that asks for the key under which it runs is told so', async (cli) => {
  const { stderr } = await cli.run(['run', 'k', '--', process.execPath, MAIN, 'run', '-n', 'k', '--', 'true'])
  assert.match(stderr, /started this command holds a key with this name.*remove the inner call/)
  assert.doesNotMatch(stderr, /revoke|--wait/)
})
