import assert from 'node:assert/strict'
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { describe } from 'node:test'
import { isolatedLinuxTest, isolatedTest } from '../../support/cli/fixture.js'

const hook = '--on-failure=echo alert $HOLDFAST_KEY $HOLDFAST_OUTCOME'

describe('--skip-while-running', { concurrency: 3 }, () => {
  isolatedLinuxTest('times during a run or its background work are skipped, and a hang still alerts', async (cli) => {
    const work =
      'echo $HOLDFAST_KEY $HOLDFAST_PLANNED_AT $(date +\\%s); sleep 5; echo $HOLDFAST_KEY ended $(date +\\%s)'
    const line = (key: string, settings: string, command: string) =>
      `# name: ${key}\n# holdfast: ${settings}\n@every 2s ${command}\n`
    const lines = [
      line('slow', 'max-hold=1h skip-while-running', work),
      line('background', 'max-hold=1h skip-while-running=true', `(${work}) &`),
      line('hung', 'max-hold=1s skip-while-running', 'exec sleep 300'),
      line('plain', 'max-hold=1h', 'sleep 7'),
    ]
    writeFileSync(join(cli.directory, 'tab'), lines.join(''))
    const replica = cli.start(['cron', '--file=tab', '--ttl=30s', hook])
    for (const key of ['slow', 'background']) {
      const pattern = new RegExp(`^${key} \\S+ (\\d+)$.*?^${key} ended (\\d+)$.*?^${key} (\\S+Z)`, 'ms')
      const [, began, ended, next] = await replica.waitForOutput(pattern)
      assert.ok(Date.parse(next) >= Number(ended) * 1_000, replica.stdout())
      for (const [, time] of replica
        .stderr()
        .matchAll(new RegExp(`missed the run of "${key}" for (.*?)(?: and|;)`, 'g')))
        assert.ok(Date.parse(time) <= Number(began) * 1_000 || Date.parse(time) >= Number(ended) * 1_000, time)
    }
    await replica.waitForOutput(/^alert hung lost$/m)
    await replica.waitForOutput(/missed the run of "plain" .*use --skip-while-running/)
    assert.doesNotMatch(replica.stderr(), /"background": .*terminated|"slow" .*already due/)
    replica.process.kill('SIGTERM')
    await replica.exited
  })

  isolatedTest('the flag takes its limit from --max-hold, and is refused without one', async (cli) => {
    const job = ['--skip-while-running', 'k', '@every 1s', '-c', 'sleep 2.2; date +%s']
    for (const flags of [[], ['--dry-run']]) {
      const { code, stderr } = await cli.run(['cron', ...flags, ...job])
      assert.deepEqual([code, /--skip-while-running requires --max-hold/.test(stderr)], [64, true], stderr)
    }
    assert.match((await cli.run(['cron', '--dry-run', '--max-hold=1h', ...job])).stdout, /1h skip-while-running=true$/m)
    const replica = cli.start(['cron', '--max-hold=1h', ...job])
    const [, next] = await replica.waitForOutput(/succeeded[\s\S]*?starting the run of "k" for (.*)/)
    const [ended] = await replica.waitForOutput(/^\d+$/m)
    assert.ok(Date.parse(next) > Number(ended) * 1_000, replica.stderr())
  })
})
