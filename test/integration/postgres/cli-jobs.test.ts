import assert from 'node:assert/strict'
import { after, test } from 'node:test'
import { tcpProxy } from '../../../src/verification/faults/tcp-proxy.js'
import { cliFixture } from '../../support/cli/fixture.js'
import { registerEarlier } from '../../support/cli/jobs.js'
import { establishedPostgres } from '../../support/servers/postgres.js'
import { allowBothKinds } from '../../support/sql-session/both-kinds.js'

const cli = cliFixture()
const server = await establishedPostgres()
const proxy = await tcpProxy({ port: server.port, latencyMs: 60 })
after(async () => {
  await proxy.close()
  await server.end()
})
const storeAs = (user: string, port: number, query = '?locks=table') => ({
  HOLDFAST_STORE: `postgres://${user}@127.0.0.1:${port}/postgres${query}`,
})

test('at a 60 ms round trip, cron outlasts an outage at startup, and a read-only account sees the run', async () => {
  const { cron, plannedAt } = await registerEarlier(cli, 'k', [], storeAs('postgres', server.port))
  proxy.refuse()
  const env = storeAs('postgres', proxy.port)
  const replica = cli.start(['cron', '--label', 'web-1', 'k', cron, '-c', 'echo $HOLDFAST_PLANNED_AT'], { env })
  await replica.waitForOutput(/is unavailable .*; the schedule keeps trying/)
  proxy.heal()
  await replica.waitForOutput(/succeeded after/)
  replica.process.kill('SIGTERM')
  const { code, stdout } = await replica.ended
  assert.deepEqual([code, stdout], [0, `${plannedAt.toISOString()}\n`])

  await server.sql('create role monitor login')
  await server.sql('grant usage on schema holdfast to monitor')
  await server.sql('grant select on all tables in schema holdfast to monitor')
  const monitor = (...args: string[]) => cli.run(args, { env: storeAs('monitor', proxy.port) })
  const [jobs, history, clear] = await Promise.all([
    monitor('jobs', '--check'),
    monitor('history', 'k'),
    monitor('history', '--clear', 'k'),
  ])
  assert.equal(jobs.code, 0, jobs.stderr)
  assert.match(jobs.stdout, /^k +ok .* succeeded .* web-1/m)
  assert.match(history.stdout, /succeeded +1 .* web-1$/m, history.stderr)
  assert.notEqual(clear.code, 0)
  assert.match(clear.stderr, /permission|privilege|GRANT/)
})

test('show warns about the other kind of locks before it calls a key free', async () => {
  await allowBothKinds(server)
  const holder = cli.start(['run', 'other', '-c', 'echo up; cat'], {
    env: storeAs('postgres', server.port),
    stdin: 'open',
  })
  await holder.waitForOutput(/up/)
  const { stderr } = await cli.run(['show', 'other'], { env: storeAs('postgres', server.port, '?locks=session') })
  holder.process.stdin?.end()
  await holder.ended
  assert.match(stderr, /HOLDFAST_CONFIG_MISMATCH.*\n.*"other" is free/)
})
