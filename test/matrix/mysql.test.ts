import assert from 'node:assert/strict'
import { after, describe, test } from 'node:test'
import { connect } from '../../src/connect/index.js'
import { IS_SAMPLE } from '../support/host/sample.js'
import { mysqlHarness } from '../support/mysql/harness.js'
import { holderStateChecks } from '../support/mysql/holder-states.js'
import { readerMarkChecks } from '../support/mysql/reader-marks.js'
import { mysqlServer } from '../support/servers/mariadb.js'
import { livenessTests } from '../support/sql-session/liveness.js'
import { cliSmokeTest, conformanceChecks } from './checks.js'

for (const [flavor, version] of [
  ['mysql8', /^8\.4\./],
  ['mysql9', /^9\./],
] as const) {
  if (IS_SAMPLE && flavor === 'mysql9') continue
  describe(flavor, async () => {
    const server = await mysqlServer(flavor, ['max-connections=500'])
    after(() => server.end())
    test('server version', async () => assert.match(String(await server.sql('SELECT VERSION()')), version))
    test('a plain URL logs in while the authentication cache is cold', async () => {
      await server.sql("CREATE USER pasted IDENTIFIED BY 'secret'", 'GRANT ALL ON test.* TO pasted')
      await server.sql("CREATE USER sha IDENTIFIED WITH sha256_password BY 'secret'", 'GRANT ALL ON test.* TO sha')
      const logIn = async (host: string, query = '', password = 'secret', user = 'pasted') => {
        await server.sql('FLUSH PRIVILEGES')
        const codes: string[] = []
        const url = `mysql://${user}:${password}@${host}:${server.port}/test?${query}`
        await using leases = await connect(url, { ttlMs: 30_000, onWarning: ({ code }) => void codes.push(code) })
        await leases.inspect('k')
        return { warned: codes.includes('HOLDFAST_UNVERIFIED_LOGIN') }
      }
      // This spelling of 127.0.0.1 is treated as a remote host.
      const remote = '127.1'
      const pinned = `server-public-key=${await server.sql('SELECT @@datadir')}public_key.pem`
      assert.deepEqual(await logIn('127.0.0.1'), { warned: false })
      assert.deepEqual(await logIn(remote), { warned: true })
      assert.deepEqual(await logIn(remote, 'locks=session'), { warned: true })
      assert.deepEqual(await logIn(remote, 'ssl=false'), { warned: true })
      for (const query of ['', 'ssl=false'])
        assert.deepEqual(await logIn(remote, query, 'secret', 'sha'), { warned: true })
      assert.deepEqual(await logIn(remote, pinned), { warned: false })
      await assert.rejects(logIn(remote, 'allow-public-key-retrieval=no'), /TLS|public.key/)
      await assert.rejects(logIn(remote, '', 'wrong'), /wrong user name or password/)
    })
    holderStateChecks(server)
    readerMarkChecks(server)
    if (flavor === 'mysql9') livenessTests(server)
    await conformanceChecks(mysqlHarness(flavor, server, { connectTimeoutMs: 20_000 }))
    cliSmokeTest(flavor, `mysql://root@127.0.0.1:${server.port}/test?locks=session`)
  })
}
