/** Session locks on a database that is read-only by default, as the old one is after a blue/green upgrade. */
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { describe, test } from 'node:test'
import { connect } from '../../../src/connect/index.js'
import { cliFixture } from '../../support/cli/fixture.js'
import { postgresFixture } from '../../support/postgres/fixture.js'

const READ_ONLY = /read-only \(default_transaction_read_only\).*replaced.*two holders/
const cli = cliFixture()
const { server } = await postgresFixture()

async function createDatabase(name: string): Promise<string> {
  await server.sql(`create database ${name}`)
  return `postgres://postgres@127.0.0.1:${server.port}/${name}?locks=session&trust-restart=yes`
}

async function retire(name: string): Promise<void> {
  await server.sql(`alter database ${name} set default_transaction_read_only = on`)
  await server.sql(`select pg_terminate_backend(pid, 10000) from pg_stat_activity where datname = '${name}'`)
}

describe('a database that becomes read-only by default', { concurrency: true }, () => {
  const refusal = { code: 'ERR_LEASE_UNSAFE', message: READ_ONLY }

  for (const [name, options] of Object.entries({ timer: {}, thread: { heartbeat: 'thread' } } as const))
    test(`a client with a heartbeat ${name} can read, but gets no lock until the database is writable`, async (t) => {
      const leases = await connect(await createDatabase(name), { ...options, ttlMs: 30_000, onWarning() {} })
      t.after(() => leases.close())
      await leases.check()
      const lease = await leases.acquire('k')

      await Promise.all([once(lease.signal, 'abort'), retire(name)])
      await lease.release()
      await assert.rejects(leases.tryAcquire('k'), refusal)
      await assert.rejects(leases.check(), refusal)
      assert.equal(await leases.inspect('k'), null)

      await server.sql(`alter database ${name} reset default_transaction_read_only`)
      assert.equal(await leases.run('k', { waitMs: 60_000 }, () => 'done'), 'done')
    })

  test('locks without fencing tokens are refused too, although they write nothing', async () => {
    const url = await createDatabase('unfenced')
    await retire('unfenced')
    await using leases = await connect(`${url}&fencing=none`, { ttlMs: 30_000, onWarning() {} })
    await assert.rejects(leases.tryAcquire('k'), refusal)
  })

  test('doctor reports it as unsafe', async () => {
    const command = ['doctor', '--store', await createDatabase('doctor')]
    const before = await cli.run(command)
    assert.doesNotMatch(before.stdout + before.stderr, /read-only/)
    await retire('doctor')
    const { code, stdout } = await cli.run(command)
    assert.match(stdout, new RegExp(`unsafe: .*${READ_ONLY.source}`))
    assert.deepEqual([before.code, code], [0, 78])
  })
})
