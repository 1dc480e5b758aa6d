/** A client certificate that is replaced on disk, on servers that demand one. */
import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { chmodSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { after, test } from 'node:test'
import { setTimeout } from 'node:timers/promises'
import { createServer } from 'node:tls'
import { etcdMembers } from '../../../lab/torture/servers/etcd.js'
import { connect } from '../../../src/connect/index.js'
import { tcpProxy } from '../../../src/verification/faults/index.js'
import { forward, listen } from '../../support/cli/tls.js'
import { makeCertificates } from '../../support/servers/certificates.js'
import { mariadbServer } from '../../support/servers/mariadb.js'
import { mongodbServer } from '../../support/servers/mongodb.js'
import { postgresServer } from '../../support/servers/postgres.js'
import { redisServer } from '../../support/servers/redis.js'
import { zookeeperServer } from '../../support/servers/zookeeper.js'
import { until } from '../../support/waiting/until.js'

const directory = mkdtempSync(join(tmpdir(), 'holdfast-'))
chmodSync(directory, 0o755)
after(() => rmSync(directory, { recursive: true }))
const at = (name: string) => join(directory, name)
const { ca, caFile, certFile, keyFile } = makeCertificates(directory)
const [cert, key] = [certFile, keyFile].map((file) => readFileSync(file, 'utf8'))
writeFileSync(at('server.pem'), cert + key)

function issue(days: number) {
  const openssl = (args: string) => execFileSync('openssl', args.split(' '), { cwd: directory, stdio: 'pipe' })
  openssl('req -newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -nodes -subj /CN=app -keyout new.key -out new.csr')
  const cert = openssl(`x509 -req -in new.csr -days ${days} -extfile server.ext -CA ca.crt -CAkey ca.key`)
  return { cert: String(cert), key: readFileSync(at('new.key'), 'utf8') }
}
/** The first is valid only for the second in which it is issued. */
const [expired, valid] = [issue(0), issue(1)]
await setTimeout(1_100)

function install({ cert, key }): void {
  for (const [name, text] of Object.entries({ crt: cert, key, pem: cert + key })) writeFileSync(at(`app.${name}`), text)
}

const isFree = async (leases) => (await leases.inspect('k').catch(() => {})) === null

async function checkRenewal(t, port: number, urlOf: (port: number) => string): Promise<void> {
  const proxy = await tcpProxy({ port })
  t.after(() => proxy.close())
  const warnings: string[] = []
  install({ cert: '', key: '' })
  const onWarning = ({ code, message }) => code === 'HOLDFAST_TLS_FILES' && warnings.push(message)
  await using leases = await connect(urlOf(proxy.port), { ttlMs: 15_000, onWarning })
  install(expired)
  const refusal = await leases.inspect('k').then(() => assert.fail('the server accepts an expired certificate'), String)
  t.diagnostic(refusal)
  const reconnect = (when: string) => {
    proxy.cut()
    return until(`it connects ${when}`, () => isFree(leases), 15_000)
  }
  install(valid)
  await reconnect('with the new certificate')
  install({ cert: expired.cert, key: valid.key })
  await reconnect('while the key is that of another certificate')
  install({ cert: valid.cert, key: valid.key.slice(0, 80) })
  await reconnect('while a file is incomplete')
  for (const name of ['app.crt', 'app.pem']) rmSync(at(name))
  await reconnect('while a file is missing')
  assert.match(refusal, /client certificate/)
  assert.match(warnings.join('\n'), /app\.\w+ is empty.*app\.\w+ expired on.*mismatch.*not complete.*ENOENT/s)
}

async function started(t, starting) {
  const server = await starting
  t.after(() => server.end())
  return server
}

const files = (prefix = '') => `${prefix}cert=${at('app.crt')}&${prefix}key=${at('app.key')}`

test('Redis', async (t) => {
  const server = await started(t, redisServer({ tls: true }))
  await server.send('CONFIG', 'SET', 'tls-ca-cert-file', caFile, 'tls-auth-clients', 'yes')
  await checkRenewal(t, server.tlsPort, (port) => `rediss://127.0.0.1:${port}?tls-verify=no&${files()}`)
})

test('etcd', async (t) => {
  const args = ['--client-cert-auth', `--trusted-ca-file=${caFile}`, '--unsafe-no-fsync']
  const [member] = await etcdMembers(directory, 1, args, { ca, caFile, certFile, keyFile })
  t.after(() => member.kill())
  await member.start()
  await using store = await connect(`etcds://127.0.0.1:${member.port}?ca=${caFile}&cert=${certFile}&key=${keyFile}`)
  await until('etcd is up', () => isFree(store), 30_000)
  await checkRenewal(t, member.port, (port) => `etcds://127.0.0.1:${port}?ca=${caFile}&${files()}`)
})

test('ZooKeeper, behind a proxy that ends TLS', async (t) => {
  const server = await started(t, zookeeperServer())
  const tls = createServer({ ca, cert, key, requestCert: true }, (socket) => forward(socket, server.port))
  const port = await listen(t, (socket) => tls.emit('connection', socket))
  await checkRenewal(t, port, (port) => `zookeeper://127.0.0.1:${port}?ca=${caFile}&${files()}`)
})

test('PostgreSQL', async (t) => {
  const server = await started(t, postgresServer())
  const query = `sslrootcert=${server.useTls()}&${files('ssl')}`
  server.configure(`ssl_ca_file = '${caFile}'`)
  await server.kill()
  await server.start()
  for (const locks of ['session', 'table'])
    await checkRenewal(
      t,
      server.port,
      (port) => `postgres://postgres@127.0.0.1:${port}/postgres?locks=${locks}&${query}`,
    )
})

test('MySQL', async (t) => {
  const server = await started(t, mariadbServer([`ssl-ca=${caFile}`, `ssl-cert=${certFile}`, `ssl-key=${keyFile}`]))
  await server.sql('CREATE USER certified REQUIRE X509', 'GRANT ALL ON *.* TO certified')
  const query = `ssl-ca=${caFile}&${files('ssl-')}`
  for (const locks of ['session', 'table'])
    await checkRenewal(t, server.port, (port) => `mysql://certified@127.0.0.1:${port}/test?locks=${locks}&${query}`)
})

test('MongoDB', async (t) => {
  const args = ['--tlsMode=allowTLS', `--tlsCAFile=${caFile}`, `--tlsCertificateKeyFile=${at('server.pem')}`]
  const server = await started(t, mongodbServer(args))
  const query = `tls=true&tlsCAFile=${caFile}&tlsCertificateKeyFile=${at('app.pem')}`
  await checkRenewal(t, server.port, (port) => `${server.url(port)}?${query}`)
})
