/** Slow, and needs two idle cores. */
import assert from 'node:assert/strict'
import { after } from 'node:test'
import { setTimeout as delay } from 'node:timers/promises'
import { alive, isolatedTest } from '../../support/cli/fixture.js'
import { crontabDueNow } from '../../support/cli/jobs.js'
import { assertAllSucceed, assertExclusion, FAULTS, pidsOf, startMany } from '../../support/cli/many-commands.js'
import { SLOW_THEN_MORE, slowProgram } from '../../support/cli/slow-stop.js'
import { establishedRedis } from '../../support/servers/redis.js'

const server = await establishedRedis()
after(() => server.end())
const store = `redis://127.0.0.1:${server.port}`

for (const count of [100, 500]) {
  isolatedTest(`${count} jobs that are due together all succeed`, (cli) => assertAllSucceed(cli, store, count, 25))
  for (const fault of Object.keys(FAULTS))
    isolatedTest(`each of ${count} commands is dead before its key is free if ${fault}`, (cli) =>
      assertExclusion(cli, store, count, fault),
    )
}

isolatedTest('when the store goes away, 500 commands are dead within the TTL', async (cli) => {
  const own = await establishedRedis()
  const { replica } = await startMany(cli, `redis://127.0.0.1:${own.port}`, 500).finally(() => own.end())
  await delay(10_000)
  assert.deepEqual(pidsOf(replica).filter(alive), [])
})

isolatedTest('after TERM, 500 jobs keep their leases until they have cleaned up', async (cli) => {
  const count = 500
  const slow = slowProgram(cli)
  const env = { HOLDFAST_STORE: store, POLL_SECONDS: '3' }
  const jobs = Object.fromEntries(Array.from({ length: count }, (_, job) => [`stopping-${job}`, SLOW_THEN_MORE]))
  await crontabDueNow(cli, jobs, '', env)
  const replica = cli.start(['cron', '--file=tab'], { env })
  await slow.logged('started', count, 120_000)
  replica.process.kill('SIGTERM')
  await delay(12_000)
  slow.finish()
  const { code, stderr } = await replica.ended
  assert.deepEqual([code, slow.count('TERM'), slow.count('cleaned up')], [0, count, count])
  assert.equal(stderr.match(/keeping the lease until/g).length, count)
  assert.deepEqual(stderr.match(/^.*(?:sent SIG|lost its lease|could not be renewed|terminated).*$/gm), null)
})
