/** Jobs that block, die or hang, on Redis and PostgreSQL at a round trip of 60 ms. */
import assert from 'node:assert/strict'
import { describe, test } from 'node:test'
import { connect } from '../../../src/connect/index.js'
import { schedule } from '../../../src/jobs/schedule/index.js'
import { tcpProxy } from '../../../src/verification/faults/index.js'
import { checkKilledJob, checkSurvivingJob } from '../../support/checks/blocked-job.js'
import { portOf, withPort } from '../../support/servers/loopback-url.js'
import { until } from '../../support/waiting/until.js'
import { SERVERS } from './job-servers.js'

async function checkHangingJob(leases): Promise<void> {
  let [starts, errors] = [0, 0]
  const job = schedule(leases, 'hangs', { cron: '*/3 * * * * *', maxHoldMs: 500, onError: () => errors++ }, () => {
    starts++
    return new Promise(() => {})
  })
  await until('the first run is lost', async () => errors > 0, 60_000)
  const goesOn = async () => {
    assert.ok((await leases.history('hangs')).problem)
    return starts > 1 && errors > 1
  }
  await until('a later time has started', goesOn, 60_000).finally(() => job.stop())
  await until('the loss is recorded', async () =>
    (await leases.history('hangs')).runs.some(({ outcome }) => outcome === 'lost'),
  )
}

describe('a broken job never looks healthy', { concurrency: 2 }, () => {
  for (const [name, start] of Object.entries(SERVERS))
    test(name, async (t) => {
      const { server, url: nearUrl } = await start()
      const proxy = await tcpProxy({ port: portOf(nearUrl) })
      t.after(() => proxy.close().then(() => server.end()))
      proxy.delay(30)
      const url = withPort(nearUrl, proxy.port)
      await using leases = await connect(url, {
        ttlMs: 6_000,
        callTimeoutMs: 2_500,
        waitForStore: true,
        onWarning() {},
      })
      await leases.run('ready', { waitMs: 60_000 }, () => {})
      await Promise.all([
        checkKilledJob(leases, url, 'killed', 'thread'),
        checkSurvivingJob(leases, url, 'survives'),
        checkHangingJob(leases),
      ])
    })
})
