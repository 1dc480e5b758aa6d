/** TLS with the CLI's bundled PostgreSQL driver, through a proxy that terminates TLS and records SNI. */
import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { after, test } from 'node:test'
import { createServer } from 'node:tls'
import { cliFixture } from '../../support/cli/fixture.js'
import { assertRan, assertRejected, certificateFor, forward, HOSTS, listen, runOn } from '../../support/cli/tls.js'
import { cliBeside } from '../../support/host/packaging.js'
import { postgresServer } from '../../support/servers/postgres.js'

const server = await postgresServer()
after(() => server.end())
const cli = cliFixture()
const main = cliBeside(join(cli.directory, 'bundled'))

for (const [host, otherHost] of [HOSTS, HOSTS.toReversed()]) {
  test(`a certificate for ${host} is rejected for ${otherHost}, and only a name is sent as SNI`, async (t) => {
    const { certFile, keyFile } = certificateFor(cli.directory, host)
    const names = new Set<unknown>()
    const tls = createServer({ cert: readFileSync(certFile), key: readFileSync(keyFile) }, (socket) => {
      names.add(socket.servername)
      forward(socket, server.port)
    })
    const port = await listen(t, (socket) =>
      socket.once('data', () => {
        socket.write('S') // Accepts the SSLRequest.
        tls.emit('connection', socket)
      }),
    )
    const rest = `${port}/postgres?locks=session&sslmode=verify-full&sslrootcert=${certFile}`
    assertRan(await runOn(cli, main, `postgres://postgres@${host}:${rest}`))
    assert.deepEqual([...names], [host === 'localhost' && host])
    assertRejected(await runOn(cli, main, `postgres://postgres@${otherHost}:${rest}`))
  })
}
