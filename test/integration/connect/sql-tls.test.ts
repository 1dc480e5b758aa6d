/** What the TLS parameters of PostgreSQL and MySQL URLs, or their absence, do against servers that offer TLS. */
import assert from 'node:assert/strict'
import { randomUUID } from 'node:crypto'
import { mkdtempSync, readFileSync, rmSync } from 'node:fs'
import type { Socket } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { after, describe, type TestContext, test } from 'node:test'
import { createServer } from 'node:tls'
import { connect } from '../../../src/connect/index.js'
import { certificateFor, forward, listen } from '../../support/cli/tls.js'
import { loginGate, NEVER } from '../../support/network/login-gate.js'
import { relay } from '../../support/network/relay.js'
import { mariadbServer } from '../../support/servers/mariadb.js'
import { postgresServer } from '../../support/servers/postgres.js'
import { allowBothKinds } from '../../support/sql-session/both-kinds.js'
import { until } from '../../support/waiting/until.js'

const directory = mkdtempSync(join(tmpdir(), 'holdfast-'))
const { certFile, keyFile } = certificateFor(directory, '127.0.0.1')
const [postgres, mysql] = await Promise.all([
  postgresServer(),
  mariadbServer([`ssl-cert=${certFile}`, `ssl-key=${keyFile}`]),
])
after(async () => {
  await Promise.all([postgres.end(), mysql.end()])
  rmSync(directory, { recursive: true })
})

await allowBothKinds(mysql)
await mysql.sql("CREATE USER secure IDENTIFIED BY 'secret' REQUIRE SSL", 'GRANT ALL ON test.* TO secure')

/** Makes one request. */
async function use(url: string, connectTimeout: string | null = '30s', callTimeoutMs = 10_000): Promise<void> {
  const options = { ttlMs: 30_000, callTimeoutMs, onWarning() {} }
  await using leases = await connect(connectTimeout ? `${url}&connect-timeout=${connectTimeout}` : url, options)
  await leases.inspect('k')
}

test('PostgreSQL: ssl is honoured, and a value that pg would ignore is refused', async (t) => {
  let isEncrypted = false
  const tls = createServer({ cert: readFileSync(certFile), key: readFileSync(keyFile) }, (socket) =>
    forward(socket, postgres.port),
  )
  const port = await listen(t, (socket) =>
    socket.once('readable', () => {
      const first: Buffer = socket.read()
      // Only an SSLRequest is this short.
      isEncrypted = first.length === 8
      if (isEncrypted) socket.write('S', () => tls.emit('connection', socket))
      else {
        socket.unshift(first)
        forward(socket, postgres.port)
      }
    }),
  )
  const outcomeOf = async (query: string) => {
    await use(`postgres://postgres@127.0.0.1:${port}/postgres?locks=table&${query}`)
    return isEncrypted ? 'encrypted' : 'plain'
  }
  const trusted = `sslrootcert=${certFile}`
  assert.equal(await outcomeOf('ssl=false'), 'plain')
  assert.equal(await outcomeOf(`sslmode=disable&${trusted}&sslkey=missing.pem`), 'plain')
  assert.equal(await outcomeOf('ssl=require&uselibpqcompat=true'), 'encrypted')
  assert.equal(await outcomeOf(`ssl=true&${trusted}`), 'encrypted')
  await assert.rejects(outcomeOf('ssl=yes'), /self.signed certificate/)
  assert.equal(await outcomeOf('ssl=true&sslmode=no-verify'), 'encrypted')
  await assert.rejects(outcomeOf('ssl=true&sslmode=disable'), /contradict each other/)
})

/** This spelling of 127.0.0.1 is treated as a remote host. */
const REMOTE = '127.1'
/** An SSLRequest is a packet of 32 bytes. */
const isTlsRequest = (chunk: Buffer) => chunk.readUIntLE(0, 3) === 32 && chunk[3] === 1

/** Blocks the next `tls.toBlock` handshakes, and counts the logins that do not ask for TLS. */
async function blockTls(t: TestContext, fault: 'closes' | 'ignores', toBlock = Number.POSITIVE_INFINITY) {
  const [seen, blocked] = [new Set<Socket>(), new Set<Socket>()]
  const tls = { toBlock, plainLogins: 0 }
  const proxy = await relay(
    mysql.port,
    (chunk, client) => client.write(chunk),
    (chunk, upstream) => {
      if (!seen.has(upstream) && !isTlsRequest(chunk)) tls.plainLogins++
      else if (!seen.has(upstream) && tls.toBlock-- > 0) blocked.add(upstream)
      seen.add(upstream)
      if (!blocked.has(upstream)) upstream.write(chunk)
      else if (fault === 'closes') upstream.destroy()
    },
  )
  t.after(() => proxy.close())
  return { port: proxy.port, cut: proxy.cut, blocked, tls }
}

const PATIENT = { ttlMs: 30_000, waitForStore: true, onWarning() {} }
const runSomething = (leases) => leases.run(randomUUID(), { waitMs: 60_000 }, () => {})

for (const locks of ['session', 'table']) {
  describe(`MySQL with locks=${locks}`, { concurrency: true }, () => {
    const urlOf = (user: string, host: string, port = mysql.port) =>
      `mysql://${user}@${host}:${port}/test?locks=${locks}`

    test('a remote server is reached over TLS unless the URL rules that out, and a denial is explained', async () => {
      const denial = /wrong user name or password.*REQUIRE SSL.*ssl=encrypt/
      await use(urlOf('secure:secret', REMOTE))
      for (const query of ['ssl=false', 'allow-public-key-retrieval=no'])
        await assert.rejects(use(`${urlOf('secure:secret', REMOTE)}&${query}`), denial)
      await assert.rejects(use(urlOf('secure:secret', '127.0.0.1')), denial)
    })

    for (const query of ['', '&ssl=encrypt']) {
      test(`closing ends a TLS handshake that hangs (${query || 'plain URL'})`, async (t) => {
        const { port, blocked } = await blockTls(t, 'ignores')
        const leases = await connect(`${urlOf('app', REMOTE, port)}&connect-timeout=5m${query}`, { ttlMs: 30_000 })
        const failure = assert.rejects(leases.inspect('k'))
        await until('the handshake begins', async () => blocked.size > 0)
        await Promise.all([leases.close(), failure])
        await until('the connection is closed', async () => [...blocked].every((socket) => socket.destroyed))
      })
    }

    for (const fault of ['closes', 'ignores'] as const) {
      test(`a plain URL fails behind a proxy that ${fault} TLS connections, and works with ssl=false`, async (t) => {
        const { port, tls } = await blockTls(t, fault)
        const url = urlOf('app', REMOTE, port)
        const advice = /offers TLS, but .* add ssl=false/
        const attempts = [use(url, '8s')]
        // By default, the call of a table store times out before its login does.
        if (locks === 'table') attempts.push(use(url, null, 6_000))
        await Promise.all(attempts.map((attempt) => assert.rejects(attempt, advice)))
        assert.equal(tls.plainLogins, 0)
        await use(`${url}&ssl=false`)
      })

      test(`once TLS has worked, it stays on when a proxy ${fault} some handshakes`, async (t) => {
        const { port, cut, blocked, tls } = await blockTls(t, fault, 0)
        await using leases = await connect(`${urlOf('app', REMOTE, port)}&trust-restart=yes`, PATIENT)
        await runSomething(leases)
        tls.toBlock = 3
        cut()
        await until('the handshakes have failed', () => runSomething(leases).then(() => blocked.size === 3 || cut()))
        assert.equal(tls.plainLogins, 0)
      })
    }

    test('TLS stays on when the very first handshake is lost', async (t) => {
      const { port, blocked, tls } = await blockTls(t, 'ignores', 1)
      await using leases = await connect(`${urlOf('app', REMOTE, port)}&trust-restart=yes&connect-timeout=5s`, PATIENT)
      await runSomething(leases)
      assert.deepEqual([blocked.size, tls.plainLogins], [1, 0])
    })

    test('a call that times out while it logs in again names callTimeoutMs', async (t) => {
      const gate = await loginGate(t, mysql.port)
      const url = `${urlOf('app', REMOTE, gate.port)}&trust-restart=yes&connect-timeout=30s`
      await using leases = await connect(url, { ...PATIENT, ttlMs: 10_000 })
      await runSomething(leases)
      gate.admit = () => NEVER
      gate.cut()
      await assert.rejects(leases.inspect('k'))
      await assert.rejects(leases.tryAcquire('k'), /timed out.*raise callTimeoutMs/)
    })
  })
}
