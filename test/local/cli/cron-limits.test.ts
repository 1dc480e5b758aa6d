import assert from 'node:assert/strict'
import { existsSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { describe } from 'node:test'
import { connect } from '../../../src/connect/index.js'
import { isolatedTest } from '../../support/cli/fixture.js'
import { crontabDueNow, registerEarlier } from '../../support/cli/jobs.js'

describe('cron with many jobs or a slow store', { concurrency: 2 }, () => {
  isolatedTest('a signal does not use up the times of all the jobs that wait to start', async (cli) => {
    const keys = Array.from({ length: 60 }, (_, index) => `k${index}`)
    await crontabDueNow(cli, Object.fromEntries(keys.map((key) => [key, 'kill $PPID'])))
    assert.equal((await cli.run(['cron', '--file=tab'])).code, 0)
    await using leases = await connect(`sqlite:${cli.db}`)
    let open = 0
    for await (const { runs } of leases.jobs()) if (runs.length === 0) open++
    assert.ok(open > 0 && open < keys.length, `${open} times are open`)
  })

  isolatedTest('--max-running keeps jobs that are due together apart', async (cli) => {
    const command = 'echo start >> log; sleep 0.5; echo end >> log; [ $(wc -l < log) -lt 6 ] || kill $PPID'
    await crontabDueNow(cli, { a: command, b: command, c: command })
    await cli.run(['cron', '--file=tab', '--max-running=1'])
    assert.equal(readFileSync(join(cli.directory, 'log'), 'utf8'), 'start\nend\n'.repeat(3))
    assert.match((await cli.run(['cron', '--file=tab', '--max-running=0'])).stderr, /--max-running must/)
  })

  isolatedTest('the exit waits for an alert that the store delays', async (cli) => {
    const { cron } = await registerEarlier(cli, 'k')
    await using leases = await connect(`sqlite:${cli.db}`)
    await using _ = await leases.acquire('k#holdfast-alerts', { ttlMs: 60_000 })
    const flags = ['--ttl=24s', '--on-failure', 'sleep 1; touch told']
    await cli.start(['cron', ...flags, 'k', cron, '-c', 'kill $PPID; sleep 20']).exited
    assert.ok(existsSync(join(cli.directory, 'told')))
  })
})
