import assert from 'node:assert/strict'
import { existsSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { describe } from 'node:test'
import { Hooks } from '../../../src/cli/cron/hooks.js'
import { connect } from '../../../src/connect/index.js'
import { alive, eventually, isolatedTest, MAIN } from '../../support/cli/fixture.js'
import { crontabDueNow, registerEarlier, WAITING } from '../../support/cli/jobs.js'

const HOOK = 'echo "hook $HOLDFAST_KEY|$HOLDFAST_OUTCOME|${HOLDFAST_EXIT_CODE-none}|$HOLDFAST_PLANNED_AT|$(cat)"'

describe('the hooks of cron', { concurrency: 2 }, () => {
  isolatedTest('get the outcome and the end of the output as data, and their failure changes nothing', async (cli) => {
    const key = `$(touch pwned);'"\`touch pwned\``
    const { plannedAt } = await crontabDueNow(cli, {
      [key]: "echo '$(touch pwned)' > /dev/stderr; exit 3",
      good: 'seq 100000',
    })
    const success = 'cat > tail; echo "good $HOLDFAST_OUTCOME $HOLDFAST_EXIT_CODE"; exit 4'
    const replica = cli.start(['cron', '--file=tab', '--on-failure', `${HOOK} >&2`, '--on-success', success])
    const [line] = await replica.waitForOutput(/^hook .*\n/m)
    assert.equal(line, `hook ${key}|failed|3|${plannedAt.toISOString()}|$(touch pwned)\n`)
    await replica.waitForOutput(/--on-success for the run of "good" .* exited with code 4/)
    await using leases = await connect(`sqlite:${cli.db}`)
    assert.equal((await leases.history('good')).state, 'ok')
    replica.process.kill('SIGTERM')
    const { code, stdout, stderr } = await replica.ended
    const numbers = Array.from({ length: 100_000 }, (_, index) => `${index + 1}\n`).join('')
    assert.equal(code, 0)
    assert.ok(stdout.replace('good succeeded 0\n', '') === numbers && stdout !== numbers, 'all output is passed on')
    assert.equal(readFileSync(join(cli.directory, 'tail'), 'utf8'), numbers.slice(-16_384))
    assert.match(stderr, /^\$\(touch pwned\)$/m)
    assert.equal(stderr.match(/^hook/gm).length, 1)
    assert.ok(!existsSync(join(cli.directory, 'pwned')))
  })

  isolatedTest('a run that outlasts --drain is stopped and reported before the exit', async (cli) => {
    const env = { HOLDFAST_STORE: `sqlite:${cli.db}`, HOLDFAST_FENCE: '7' }
    const { cron } = await registerEarlier(cli, 'k')
    const hook = `sleep 1.2; [ -n "$HOLDFAST_RAN_ON" ] && echo "store $HOLDFAST_STORE \${HOLDFAST_FENCE-none}"; ${HOOK}`
    const flags = ['--drain=300ms', '--no-inherit-store', '--on-failure', hook]
    const replica = cli.start(['cron', ...flags, 'k', cron, '-c', WAITING], { env })
    await replica.waitForOutput(/^up/m)
    replica.process.kill('SIGTERM')
    assert.equal(await replica.exited, 9)
    assert.match(replica.stderr(), /waiting up to .*\n.*no longer waiting; stopping "k"/)
    assert.match(replica.stdout(), /^store refuse: none\nhook k\|failed\|9\|.*TERM k/ms)
  })

  isolatedTest('a miss is reported, and a pause and a trigger are named', async (cli) => {
    const { cron, plannedAt } = await registerEarlier(cli, 'k', ['--catch-up=1m'])
    const replica = cli.start(['cron', '--catch-up=1m', '--on-failure', HOOK, 'k', cron, '-c', 'echo no; false'], {
      env: { HOLDFAST_EXIT_CODE: '7' },
    })
    await replica.waitForOutput(/^hook.*\n/)
    assert.equal(replica.stdout(), `hook k|missed|none|${plannedAt.toISOString()}|\n`)
    await using leases = await connect(`sqlite:${cli.db}`)
    await leases.triggerJob('k', { plannedAt })
    const other = cli.start(['cron', 'often', '* * * * * *', '--', 'true'])
    await other.waitForOutput(/succeeded/)
    await leases.pauseJob('often')
    await other.waitForOutput(/skipped the run of "often" .*, because the job is paused/)
    other.process.kill('SIGTERM')
    await replica.waitForOutput(/^hook k\|failed\|1\|.*\|no$/m)
    assert.match(replica.stderr(), /starting the triggered run of "k"/)
    replica.process.kill('SIGTERM')
    await Promise.all([replica.ended, other.ended])
  })

  isolatedTest('with 2>&1 and a slow reader, output keeps its order and outlasts the drain', async (cli) => {
    const { cron } = await registerEarlier(cli, 'k')
    const script = 'kill $PPID; for i in 1 2 3; do echo out$i; echo err$i >&2; done; seq 25000; touch done'
    const pipeline = '"$@" 2>&1 | { until [ -e done ]; do sleep 0.2; done; sleep 4; cat; }'
    const args = [MAIN, 'cron', '-q', '--drain=1m', '--on-failure=true', 'k', cron, '-c', script]
    const { stdout } = await cli.spawn('sh', ['-c', pipeline, 'sh', process.execPath, ...args]).ended
    assert.deepEqual(stdout.match(/^(?:out|err)\d/gm), ['out1', 'err1', 'out2', 'err2', 'out3', 'err3'])
    assert.ok(stdout.includes('\n25000\n'), 'the output is complete')
  })

  isolatedTest('--on-failure runs again after it has failed', async (cli) => {
    const { cron } = await registerEarlier(cli, 'k')
    const hook = 'mkdir tried 2> /dev/null && exit 7; echo "hook $HOLDFAST_SUMMARY|${HOLDFAST_UNCONFIRMED-none}|$(cat)"'
    const replica = cli.start(['cron', '--on-failure', hook, 'k', cron, '-c', 'echo no; exit 3'])
    await replica.waitForOutput(/--on-failure .* exited with code 7/)
    await replica.waitForOutput(/^hook exit status 3\|none\|no$/m)
    replica.process.kill('SIGTERM')
    assert.doesNotMatch((await replica.ended).stderr, /onAlert/)
  })

  isolatedTest('a hook can tell an unconfirmed alert and a trigger', async (cli) => {
    const session = { request: { inheritStore: false }, report: { schedule() {} } }
    const file = join(cli.directory, 'marks')
    const hooks = new Hooks(session, { onFailure: `echo "$HOLDFAST_UNCONFIRMED|$HOLDFAST_TRIGGERED" >> ${file}` })
    for (const mark of ['unconfirmed', 'triggered'])
      await hooks.failed({ key: 'k' }, { outcome: 'missed', plannedAt: new Date(), [mark]: true })
    assert.equal(readFileSync(file, 'utf8'), '1|\n|1\n')
  })

  isolatedTest("--on-failure runs although a replica's label has a NUL", async (cli) => {
    const session = { request: { inheritStore: false }, report: { schedule() {} } }
    const file = join(cli.directory, 'labels')
    const hooks = new Hooks(session, { onFailure: `printf '%s\\n' "$HOLDFAST_RAN_ON" >> ${file}` })
    for (const label of ['web\0-1', 'web\\0 é'])
      await hooks.failed({ key: 'k' }, { outcome: 'unknown', plannedAt: new Date(), label })
    assert.equal(readFileSync(file, 'utf8'), 'web-1\nweb\\0 é\n')
  })

  isolatedTest('a hook is killed with its children at the time limit', async (cli) => {
    const logged = []
    const session = { request: { inheritStore: false }, report: { schedule: (...args) => logged.push(args.at(-1)) } }
    const check = async (end: string) => {
      const file = join(cli.directory, end)
      const hooks = new Hooks(session, { onFailure: `sleep 30 & echo $! > ${file}; ${end}` }, 1_500)
      const delivery = hooks.failed({ key: 'k' }, { outcome: 'unknown', plannedAt: new Date() })
      await (end === 'wait' ? assert.rejects(delivery) : delivery)
      assert.match(String(logged.at(-1).message), /was killed after/)
      await eventually('the child is dead', () => !alive(Number(readFileSync(file, 'utf8'))))
    }
    await Promise.all(['wait', 'exit'].map(check))
  })
})
