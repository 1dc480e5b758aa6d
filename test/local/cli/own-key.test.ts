/** A job's command must not take the key that the job holds. */
import assert from 'node:assert/strict'
import { describe } from 'node:test'
import { isolatedTest, MAIN } from '../../support/cli/fixture.js'
import { crontabDueNow, waitForStatus } from '../../support/cli/jobs.js'

const RUN = `'${process.execPath}' '${MAIN}' run`
const job = (cli, script: string) => cli.run(['run', '--slot', 'a', 'k', '-c', script])

describe("a job's command", { concurrency: 2 }, () => {
  isolatedTest('cannot take its key, whether it would skip, wait, or go through another key', async (cli) => {
    const calls = ['-n -E 0 -q k', 'k', `other -- ${RUN} k`].map((each) => `${RUN} ${each} -- echo ran; echo $?`)
    const { stdout, stderr } = await job(cli, calls.join('\n'))
    assert.equal(stdout, '64\n64\n64\n', stderr)
    assert.match(stderr, /held by the job that started this command.*remove the inner holdfast call/)
  })

  isolatedTest('fails in a crontab that has kept its old lock', async (cli) => {
    await crontabDueNow(cli, { backup: `${RUN} -n -E 0 --quiet backup -- true` })
    const replica = cli.start(['cron', '--file=tab'])
    await waitForStatus(cli, 'backup', ({ runs }) => runs[0]?.error === 'exit status 64')
    replica.process.kill('SIGTERM')
    await replica.ended
  })

  isolatedTest('meets an ordinary holder in another store or namespace, even with an equal token', async (cli) => {
    for (const [key, target] of [
      ['a', '--store=sqlite:other.db'],
      ['b', '--namespace=other'],
    ]) {
      const { fence } = JSON.parse((await cli.run(['acquire', '--json', '--ttl=5m', target, key])).stdout)
      const script = `HOLDFAST_JOB_LEASE="\${HOLDFAST_JOB_LEASE% *} ${fence}" ${RUN} -n ${target} ${key} -- true`
      const { code, stderr } = await cli.run(['run', '--slot=a', key, '-c', script])
      assert.equal(code, 75, stderr)
    }
  })

  isolatedTest('may leave a process that takes the key after the job has ended', async (cli) => {
    const env = { HOLDFAST_JOB_LEASE: (await job(cli, 'printf %s "$HOLDFAST_JOB_LEASE"')).stdout }
    assert.equal((await cli.run(['acquire', '-n', '--ttl=5m', 'k'], { env })).code, 0)
    assert.equal((await cli.run(['run', '-n', 'k', '--', 'true'], { env })).code, 75)
  })
})
