import assert from 'node:assert/strict'
import { existsSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { describe } from 'node:test'
import { connect } from '../../../src/connect/index.js'
import { alive, isolatedLinuxTest, pidsIn } from '../../support/cli/fixture.js'
import { crontabDueNow, registerEarlier, waitForStatus } from '../../support/cli/jobs.js'

const ENDLESS = 'sleep 300 & echo pid $!'

describe('background work', { concurrency: 2 }, () => {
  isolatedLinuxTest('a crontab waits for it under the lease, but not for a daemon', async (cli) => {
    const jobs = { ends: '(sleep 1; touch done) &', daemon: `setsid ${ENDLESS}`, lost: ENDLESS, stopped: ENDLESS }
    await crontabDueNow(cli, jobs)
    const replica = cli.start(['cron', '--file=tab'])
    await replica.waitForOutput(/"ends" .* succeeded/)
    assert.ok(existsSync(join(cli.directory, 'done')))
    await replica.waitForOutput(/"daemon": sent SIGTERM .*leftovers=[\s\S]*"daemon" .* succeeded/)
    await replica.waitForOutput(/(pid \d+\n){3}/)
    assert.equal(pidsIn(replica.stdout()).filter(alive).length, 2)
    await using leases = await connect(`sqlite:${cli.db}`)
    await leases.revoke('lost')
    await replica.waitForOutput(/"lost" .* lost its lease/)
    assert.equal(pidsIn(replica.stdout()).filter(alive).length, 1)
    replica.process.kill('SIGTERM')
    assert.match((await replica.ended).stderr, /"stopped" .* failed with exit code 143/)
  })

  isolatedLinuxTest('a job from the arguments waits for it too, unless it has --leftovers=kill', async (cli) => {
    const store = `--store=sqlite:${cli.db}`
    const start = async (key: string, script: string, ...flags: string[]) => {
      const { cron } = await registerEarlier(cli, key, [store])
      await cli.start(['cron', store, ...flags, key, cron, '-c', script]).waitForOutput(/succeeded/)
    }
    await start('upload', '(sleep 1; touch done) & true')
    assert.ok(existsSync(join(cli.directory, 'done')))
    await start('tunnel', ENDLESS, '--leftovers=kill')
  })

  isolatedLinuxTest('max-hold ends it, and the failure is reported without a retry', async (cli) => {
    await crontabDueNow(cli, { job: ENDLESS })
    const hook = '--on-failure=echo "alert $HOLDFAST_OUTCOME $HOLDFAST_ATTEMPT $HOLDFAST_SUMMARY"'
    const replica = cli.start(['cron', '--file=tab', '--max-hold=2s', '--retries=2', hook])
    const [alert] = await replica.waitForOutput(/^alert .*/m)
    assert.equal(alert, 'alert failed 1 background work was terminated at max-hold (leftovers=wait)')
    assert.deepEqual(pidsIn(replica.stdout()).map(alive), [false])
    assert.doesNotMatch(replica.stderr(), /it is retried/)
  })

  isolatedLinuxTest('a run fails if a drain cuts it short, even if the command then exits with 0', async (cli) => {
    await crontabDueNow(cli, { job: `trap 'exit 0' TERM; (trap '' TERM; ${ENDLESS}; wait) & wait` })
    const replica = cli.start(['cron', '--file=tab', '--drain=100ms', '--grace=1s'])
    await replica.waitForOutput(/^pid/m)
    replica.process.kill('SIGTERM')
    assert.match((await replica.ended).stderr, /terminated when holdfast was stopped[\s\S]*failed with exit code 143/)
  })

  isolatedLinuxTest('the next planned time ends it', async (cli) => {
    const replica = cli.start(['cron', '--leftovers=wait', 'job', '* * * * * *', '-c', ENDLESS])
    await replica.waitForOutput(/terminated for the next run[\s\S]*failed with exit code 143[\s\S]*starting/)
    assert.ok(!alive(pidsIn(replica.stdout())[0]))
  })

  isolatedLinuxTest('after a late start, it continues past the next planned time, which then runs', async (cli) => {
    // The clock of holdfast begins 15 minutes before an hourly time, and jumps a minute past it on request.
    const hour = Math.floor(Date.now() / 3_600_000) * 3_600_000
    const start = (minute: number) => {
      const preload = join(cli.directory, 'clock.cjs')
      const jump = `(require('fs').existsSync(${JSON.stringify(join(cli.directory, 'jump'))}) ? 960_000 : 0)`
      const offset = hour + minute * 60_000 - Date.now()
      writeFileSync(preload, `const { now } = Date; Date.now = () => now() + ${offset} + ${jump}`)
      const work = '(until [ -e jump ]; do sleep 0.1; done; sleep 1; echo finished) &'
      const args = ['cron', '--leftovers=wait', '--ttl=1h', 'job', '@hourly', '-c', work]
      return cli.start(args, { env: { NODE_OPTIONS: `--require ${preload}` } })
    }
    const first = start(-15)
    await waitForStatus(cli, 'job', () => true)
    first.process.kill('SIGTERM')
    await first.ended
    const replica = start(45)
    await replica.waitForOutput(/the command has exited; waiting up to .* for its background work/)
    writeFileSync(join(cli.directory, 'jump'), '')
    await replica.waitForOutput(/(?:the run of "job" .* (?:succeeded|failed)[\s\S]*){2}/)
    assert.doesNotMatch(replica.stderr(), /terminated|failed|missed/)
    await replica.waitForOutput(/finished\nfinished/)
  })

  isolatedLinuxTest('with leave, it outlives the run and holdfast', async (cli) => {
    await crontabDueNow(cli, { job: `${ENDLESS}; echo left $!; sleep 1`, other: 'echo pid $$; exec sleep 300' })
    const replica = cli.start(['cron', '--file=tab', '--leftovers=leave'])
    await replica.waitForOutput(/"job" .* succeeded/)
    await replica.waitForOutput(/pid[\s\S]*pid/)
    replica.process.kill('SIGKILL')
    assert.equal((await cli.run(['run', 'other', '--', 'true'])).code, 0)
    assert.deepEqual(pidsIn(replica.stdout()).filter(alive), [Number(/left (\d+)/.exec(replica.stdout())[1])])
  })
})
