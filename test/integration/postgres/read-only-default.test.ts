/** Session locks on a database that is read-only by default, as the old one is after a blue/green upgrade. */
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { describe, test } from 'node:test'
import { connect } from '../../../src/connect/index.js'
import { cliFixture } from '../../support/cli/fixture.js'
import { postgresFixture } from '../../support/postgres/fixture.js'

const READ_ONLY = /read-only by default.*If it has been replaced.*two holders/
const cli = cliFixture()
const { server } = await postgresFixture()

async function createDatabase(name: string): Promise<string> {
  await server.sql(`create database ${name}`)
  return `postgres://postgres@127.0.0.1:${server.port}/${name}?trust-restart=yes`
}

async function retire(name: string): Promise<void> {
  await server.sql(`alter database ${name} set default_transaction_read_only = on`)
  await server.sql(`select pg_terminate_backend(pid, 10000) from pg_stat_activity where datname = '${name}'`)
}

describe('a database that becomes read-only by default', { concurrency: true }, () => {
  for (const [name, options] of Object.entries({ timer: {}, thread: { heartbeat: 'thread' } } as const))
    test(`a client with a heartbeat ${name} warns once after it reconnects, and still takes locks`, async (t) => {
      const codes: string[] = []
      const leases = await connect(await createDatabase(name), {
        ...options,
        ttlMs: 30_000,
        onWarning: ({ code, message }) => void (/read-only/.test(message) && codes.push(code)),
      })
      t.after(() => leases.close())
      await leases.check()
      const lease = await leases.acquire('k')
      assert.deepEqual(codes, [])
      await Promise.all([once(lease.signal, 'abort'), retire(name)])
      await lease.release()
      assert.equal(await leases.run('k', () => 'done'), 'done')
      assert.deepEqual(codes, ['HOLDFAST_READ_ONLY_DEFAULT'])
      assert.ok((await leases.check()).findings.some(({ message }) => READ_ONLY.test(message)))
      assert.equal(codes.length, 1)
    })

  test('doctor reports it, and still exits with 0', async () => {
    const command = ['doctor', '--store', await createDatabase('doctor')]
    const before = await cli.run(command)
    assert.doesNotMatch(before.stdout + before.stderr, /read-only/)
    await retire('doctor')
    const { code, stdout } = await cli.run(command)
    assert.match(stdout, new RegExp(`warning: .*${READ_ONLY.source}`))
    assert.deepEqual([before.code, code], [0, 0])
  })
})
