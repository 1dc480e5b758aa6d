/** A replica of the README's job gets SIGKILL during a run, on Redis and PostgreSQL at a round trip of 60 ms. */
import assert from 'node:assert/strict'
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { describe, test } from 'node:test'
import { fileURLToPath } from 'node:url'
import { connect } from '../../../src/connect/index.js'
import { tcpProxy } from '../../../src/verification/faults/index.js'
import { portOf, withPort } from '../../support/servers/loopback-url.js'
import { until } from '../../support/waiting/until.js'
import { SERVERS } from './job-servers.js'

const REPLICA = fileURLToPath(new URL('./job-crash-replica.js', import.meta.url))
const TTL_MS = 5_000
const WITHIN_MS = TTL_MS + 120_000

function startReplica(t, url: string, cron: string) {
  const child = spawn(process.execPath, [REPLICA, url, cron, `${TTL_MS}`], { stdio: ['ignore', 'pipe', 'pipe'] })
  const exited = once(child, 'exit')
  let output = ''
  for (const stream of [child.stdout, child.stderr]) stream.on('data', (text) => (output += text))
  const kill = () => (child.kill('SIGKILL') ? exited : undefined)
  t.after(kill)
  return { kill, count: (pattern: RegExp) => output.match(new RegExp(pattern, 'gm'))?.length ?? 0 }
}

describe('a schedule without onAlert reports a run that was killed', { concurrency: 2 }, () => {
  for (const [name, start] of Object.entries(SERVERS))
    test(name, async (t) => {
      const { server, url: nearUrl } = await start()
      const proxy = await tcpProxy({ port: portOf(nearUrl) })
      t.after(() => proxy.close().then(() => server.end()))
      proxy.delay(30)
      const url = withPort(nearUrl, proxy.port)
      await using operator = await connect(nearUrl, { onWarning() {} })
      await operator.check()

      const at = new Date(Date.now() + 15_000)
      const cron = `${at.getUTCSeconds()} ${at.getUTCMinutes()} ${at.getUTCHours()} * * *`
      const replicas = [startReplica(t, url, cron), startReplica(t, url, cron)]
      await until('the job runs', async () => replicas.some((each) => each.count(/^working$/)), 60_000)
      const [victim, survivor] = replicas[0].count(/^working$/) ? replicas : replicas.toReversed()
      // Long enough for the survivor to see the run in progress.
      const served = survivor.count(/^served$/)
      await until('the survivor serves requests', async () => survivor.count(/^served$/) > served + 1, 60_000)
      await victim.kill()

      for (const replica of [survivor, startReplica(t, url, cron)]) {
        const hasReported = async () => replica.count(/JOB_DIED/) > 0 && replica.count(/^last run failed: 1$/) > 0
        await until('the replica reports the crash', hasReported, WITHIN_MS)
        assert.equal(replica.count(/\[HOLDFAST_JOB_DIED\].*"invoices".*probably died.*will not be repeated/), 1)
        assert.deepEqual([replica.count(/^working$/), replica.count(/"healthy"/)], [0, 0])
      }
      assert.equal((await operator.history('healthy')).runs[0].outcome, 'succeeded')
    })
})
