/** TLS with the CLI's bundled MySQL driver. */
import assert from 'node:assert/strict'
import { join } from 'node:path'
import { after, before, describe, test } from 'node:test'
import { cliFixture } from '../../support/cli/fixture.js'
import { assertRan, assertRejected, certificateFor, forward, HOSTS, listen, runOn } from '../../support/cli/tls.js'
import { cliBeside } from '../../support/host/packaging.js'
import { type MariadbServer, mariadbServer } from '../../support/servers/mariadb.js'

const cli = cliFixture()
const main = cliBeside(join(cli.directory, 'bundled'))
const unrelated = certificateFor(cli.directory, ...HOSTS)

for (const [host, otherHost] of [HOSTS, HOSTS.toReversed()]) {
  describe(`a certificate for ${host}`, () => {
    const { certFile, keyFile } = certificateFor(cli.directory, host)
    let server: MariadbServer
    before(async () => {
      server = await mariadbServer([`ssl-cert=${certFile}`, `ssl-key=${keyFile}`])
    })
    after(() => server.end())
    const runOnOtherHost = (query: string) =>
      runOn(cli, main, `mysql://app@${otherHost}:${server.port}/test?locks=session&${query}`)

    test('ssl=verify accepts that host, and sends SNI unless it is an address', async (t) => {
      let sent = ''
      const port = await listen(t, (socket) => {
        forward(socket, server.port)
        socket.on('data', (data) => {
          sent += data.toString('latin1')
        })
      })
      assertRan(await runOn(cli, main, `mysql://app@${host}:${port}/test?locks=session&ssl=verify&ssl-ca=${certFile}`))
      // The ClientHello is not encrypted. The name follows its type and length.
      assert.equal(sent.includes(`\0\0${String.fromCharCode(host.length)}${host}`), host === 'localhost')
    })

    test(`ssl=verify rejects ${otherHost}`, async () => {
      assertRejected(await runOnOtherHost(`ssl=verify&ssl-ca=${certFile}`))
    })

    test('ssl=verify-ca and ssl-ca alone check the issuer but not the name', async () => {
      const mode = host === 'localhost' ? 'ssl=verify-ca&' : ''
      assertRan(await runOnOtherHost(`${mode}ssl-ca=${certFile}`))
      assertRejected(await runOnOtherHost(`${mode}ssl-ca=${unrelated.certFile}`), /self-signed certificate/)
    })
  })
}
