/** A first program on a server that has just started: the restart grace period, and a TTL of one hour. */
import assert from 'node:assert/strict'
import test from 'node:test'
import { Redis } from 'ioredis'
import { createConnection } from 'mysql2/promise'
import { createLeases, type LeaseWarning, type Store } from '../../../src/index.js'
import { mysqlStore } from '../../../src/stores/mysql.js'
import { postgresStore } from '../../../src/stores/postgres.js'
import { redisStore } from '../../../src/stores/redis.js'
import { cliFixture } from '../../support/cli/fixture.js'
import { mariadbServer } from '../../support/servers/mariadb.js'
import { postgresServer } from '../../support/servers/postgres.js'
import { redisServer } from '../../support/servers/redis.js'

const HOUR = 3_600_000
const cli = cliFixture()

async function checkLibrary(open: (options: { trustRestart?: boolean }) => Store, grantedMs: number): Promise<void> {
  const warnings = new Map<string, string>()
  const options = { ttlMs: HOUR, onWarning: ({ code, message }: LeaseWarning) => warnings.set(code, message) }
  await using waiting = createLeases(open({}), options)
  await assert.rejects(waiting.tryAcquire('k'), { code: 'ERR_LEASE_NOT_READY' })
  assert.match(warnings.get('HOLDFAST_RESTART_GRACE') ?? '', /for the next \d+ s: .*trustRestart/)
  assert.ok(warnings.has('HOLDFAST_LONG_TTL'))
  await using leases = createLeases(open({ trustRestart: true }), options)
  await leases.run('k', async (lease) => {
    await lease.renew()
    assert.equal(lease.ttlMs, grantedMs)
    assert.ok(lease.remainingMs <= 30_000)
    if (grantedMs === HOUR) assert.ok(((await leases.inspect('k'))?.remainingMs ?? 0) > HOUR - 30_000)
  })
  assert.equal(await leases.inspect('k'), null)
}

async function checkCli(url: string): Promise<void> {
  const floor = '4000000000000000'
  const flags = ['-q', '--trust-restart', '--ttl', '1h', '--fence-floor', floor, '--store', url]
  const { code, stdout, stderr } = await cli.run(['run', ...flags, 'k', '-c', 'echo $HOLDFAST_FENCE'])
  assert.equal(code, 0, stderr)
  assert.ok(BigInt(stdout) >= BigInt(floor))
  assert.match(stderr, /^holdfast: warning: --ttl is 1h, .* lost after 30s .*\[HOLDFAST_LONG_TTL\]\n$/)
}

test('Redis', async (t) => {
  const server = await redisServer()
  t.after(() => server.end())
  await checkLibrary((options) => redisStore(new Redis(server.url(), { lazyConnect: true }), options), HOUR)
  await checkCli(server.url())
})

test('PostgreSQL', async (t) => {
  const server = await postgresServer()
  t.after(() => server.end())
  await checkLibrary((options) => postgresStore(() => server.client(), options), 30_000)
  await checkCli(`${server.url()}?locks=session`)
})

test('MariaDB', async (t) => {
  const server = await mariadbServer()
  t.after(() => server.end())
  await checkLibrary((options) => mysqlStore(() => createConnection(server.config), options), 30_000)
  await checkCli(`mysql://root@127.0.0.1:${server.port}/test?locks=session`)
})

test('run --wait-for-store reports the outage and the grace period once each, with or without --quiet', async (t) => {
  const server = await redisServer()
  t.after(() => server.end())
  await server.kill()
  const runs = [[], ['-q']].map((flags) =>
    cli.start(['run', ...flags, '--wait-for-store', '--store', server.url(), 'k', '--', 'true']),
  )
  for (const run of runs) await run.waitForOutput(/ECONNREFUSED/)
  await server.start()
  for (const run of runs) {
    await run.waitForOutput(/--trust-restart/)
    run.process.kill('SIGTERM')
    const lines = (await run.ended).stderr.split('\n')
    for (const text of ['ECONNREFUSED', 'restart grace period'])
      assert.equal(lines.filter((line) => line.includes(text)).length, 1, lines.join('\n'))
  }
})
