/** A real Prometheus applies the example rules to a single replica, on Redis at a round trip of 60 ms. */
import assert from 'node:assert/strict'
import { renameSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import { fileURLToPath } from 'node:url'
import { connect } from '../../../src/connect/index.js'
import { tcpProxy } from '../../../src/verification/faults/index.js'
import { SERVERS } from '../../integration/all-stores/job-servers.js'
import { withPromtool } from '../../support/checks/promtool.js'
import { cliFixture } from '../../support/cli/fixture.js'
import { portOf, withPort } from '../../support/servers/loopback-url.js'
import { until } from '../../support/waiting/until.js'
import { startPrometheus } from './prometheus-server.js'

const REPLICA = fileURLToPath(new URL('./alerts-replica.js', import.meta.url))
const GAUGE = 'holdfast_job_last_run_failed'
const WITHIN_MS = 120_000

const cli = cliFixture()

test('a successful retry fires no alert, and a final failure fires through a deploy', withPromtool, async (t) => {
  const { server, url } = await SERVERS.redis()
  const proxy = await tcpProxy({ port: portOf(url) })
  t.after(() => proxy.close().then(() => server.end()))
  proxy.delay(30)
  await using operator = await connect(url, { onWarning() {} })
  await operator.check()
  const targets = join(cli.directory, 'targets.json')
  const query = await startPrometheus(cli, { file_sd_configs: [{ files: [targets], refresh_interval: '1s' }] })
  const untilTrue = (expr: string) => until(expr, async () => (await query(expr)).length > 0, WITHIN_MS)
  const untilRuns = (key: string, outcomes: string) => {
    const read = async () => (await operator.history(key))?.runs.map(({ outcome }) => outcome).join()
    return until(`${key} has the runs ${outcomes}`, async () => (await read()) === outcomes, WITHIN_MS)
  }
  /** Waits for an evaluation of the rules that is later than this call. */
  const untilFiring = (key: string) =>
    untilTrue(`timestamp(ALERTS{alertname="JobFailed",alertstate="firing",key="${key}"}) > ${Date.now() / 1000}`)

  const at = new Date(Date.now() + 20_000)
  const cron = `${at.getUTCSeconds()} ${at.getUTCMinutes()} ${at.getUTCHours()} * * *`
  async function startReplica(replica: string) {
    const child = cli.spawn(process.execPath, [REPLICA, withPort(url, proxy.port), cron])
    const [, address] = await child.waitForOutput(/serving (\S+:\d+)\./)
    writeFileSync(`${targets}.new`, JSON.stringify([{ targets: [address], labels: { replica } }]))
    renameSync(`${targets}.new`, targets)
    await untilTrue(`count(${GAUGE}{replica="${replica}"}) == 4`)
    return async (signal: NodeJS.Signals) => {
      child.process.kill(signal)
      await child.ended
      await untilTrue(`absent(${GAUGE})`)
      await untilFiring('broken')
    }
  }

  const endFirst = await startReplica('first')
  await untilRuns('flaky', 'succeeded,failed')
  await untilRuns('crashed', 'running,failed')
  await untilFiring('broken')
  await endFirst('SIGTERM')

  const endSecond = await startReplica('second')
  await untilRuns('interrupted', 'succeeded,lost')
  await untilRuns('crashed', 'running,lost,failed')
  assert.deepEqual(await query('count_over_time(ALERTS{key="crashed"}[1h])'), [])
  await endSecond('SIGKILL')
  await untilRuns('crashed', 'unknown,lost,failed')

  await startReplica('third')
  await untilFiring('crashed')
  assert.deepEqual(await query(`min_over_time(${GAUGE}{replica="third",key=~"broken|crashed"}[1h])`), [1, 1])
  assert.deepEqual(await query('count_over_time(ALERTS{key=~"flaky|interrupted"}[1h])'), [])
  // The value of this series is the time at which the alert became active.
  assert.deepEqual(await query('changes(ALERTS_FOR_STATE{alertname="JobFailed"}[1h])'), [0, 0])
  cli.kill()
})
