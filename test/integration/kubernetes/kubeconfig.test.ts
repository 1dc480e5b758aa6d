/** Kubeconfig files with the official client, against a real API server. */
import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { once } from 'node:events'
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { createServer } from 'node:http'
import { createRequire } from 'node:module'
import { connect as connectSocket } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { pipeline } from 'node:stream'
import { after, test } from 'node:test'
import { connect, registerDrivers } from '../../../src/connect/index.js'
import { consumerTool } from '../../support/host/packaging.js'
import { kubernetesFixture, PATIENT } from '../../support/kubernetes/fixture.js'
import { makeCertificates } from '../../support/servers/certificates.js'

const CLIENT = '@kubernetes/client-node'
registerDrivers({ [CLIENT]: createRequire(join(consumerTool(CLIENT), 'package.json'))(CLIENT) })
const directory = mkdtempSync(join(tmpdir(), 'holdfast-kubeconfig-'))
after(() => rmSync(directory, { recursive: true }))
const authority = makeCertificates(directory)
const fixture = await kubernetesFixture(`--client-ca-file=${authority.caFile}`)
const { server } = fixture
const token = readFileSync(server.options.tokenFile, 'utf8')
const open = (file: string) => connect(`kubernetes://?kubeconfig=${file}`, PATIENT)

/** Starts an HTTP proxy whose tunnels all lead to the API server. */
async function startProxy(t) {
  const tunnels = { count: 0 }
  const proxy = createServer().on('connect', (_, socket) => {
    tunnels.count++
    socket.write('HTTP/1.1 200 OK\r\n\r\n')
    pipeline(socket, connectSocket(server.port, '127.0.0.1'), socket, () => {})
  })
  await once(proxy.listen(0, '127.0.0.1'), 'listening')
  t.after(() => proxy.close())
  return { tunnels, cluster: { 'proxy-url': `http://127.0.0.1:${proxy.address().port}` } }
}

/** Replaces the user's certificate with one for an administrator. The server trusts it only if `isTrusted`. */
function issueCertificate(isTrusted: boolean) {
  const [certFile, keyFile] = [join(directory, 'user.crt'), join(directory, 'user.key')]
  const signer = isTrusted ? ['-CA', authority.caFile, '-CAkey', join(directory, 'ca.key')] : []
  const request = ['req', '-x509', '-newkey', 'ec', '-pkeyopt', 'ec_paramgen_curve:prime256v1', '-nodes']
  const subject = ['-subj', '/CN=user/O=system:masters']
  execFileSync('openssl', [...request, ...subject, ...signer, '-keyout', keyFile, '-out', certFile], { stdio: 'pipe' })
  return { 'client-certificate': certFile, 'client-key': keyFile }
}

test('a credential plugin runs again when the server refuses its token, which has no expiry', async () => {
  const [output, runs] = [join(directory, 'output'), join(directory, 'runs')]
  const issue = (token: string) => writeFileSync(output, JSON.stringify({ status: { token } }))
  const exec = { command: 'sh', args: ['-c', 'printf x >> "$0"; cat "$1"', runs, output] }
  await using leases = await open(fixture.kubeconfig((await fixture.namespace()).name, { exec }))
  issue('revoked')
  await assert.rejects(leases.inspect('k'), /refused the credentials \(401\)/)
  issue(token)
  const lease = await leases.acquire('k')
  const before = readFileSync(runs, 'utf8')
  await lease.renew()
  assert.equal(await lease.release(), 'released')
  assert.equal(readFileSync(runs, 'utf8'), before, 'a token that works is kept')
})

test('a renewed client certificate is used, also through a proxy', async (t) => {
  const { tunnels, cluster } = await startProxy(t)
  for (const route of [{}, cluster]) {
    await using leases = await open(fixture.kubeconfig('default', issueCertificate(false), route))
    await assert.rejects(leases.inspect('k'), /refused the credentials \(401\)/)
    issueCertificate(true)
    assert.equal(await leases.inspect('k'), null)
  }
  assert.ok(tunnels.count > 0)
})

test('an IP address as tls-server-name is checked against the certificate, also through a proxy', async (t) => {
  // The certificate lists the server's own address, and that of the cluster's `kubernetes` Service.
  for (const route of [{}, (await startProxy(t)).cluster]) {
    const named = (name: string) =>
      open(fixture.kubeconfig('default', { token }, { ...route, 'tls-server-name': name }))
    await using listed = await named('10.0.0.1')
    assert.equal(await listed.inspect('k'), null)
    await using other = await named('10.0.0.2')
    await assert.rejects(other.inspect('k'), /for another host .*10\.0\.0\.2/)
  }
})

test('an IP address as tls-server-name does not cost a connection for each request', async (t) => {
  const sockets = new Set()
  const front = await fixture.front(t, ({ socket }, _, forward) => sockets.add(socket) && forward())
  await using leases = await open(
    fixture.kubeconfig('default', { token }, { server: front, 'tls-server-name': '10.0.0.1' }),
  )
  for (let n = 0; n < 10; n++) await leases.inspect('k')
  assert.ok(sockets.size < 5, `${sockets.size} connections`)
})

test('YAML merge keys are applied', async (t) => {
  const { name, options } = await fixture.namespace()
  await using _held = await fixture.leases(t, options).acquire('report')
  const file = join(server.home, 'merged.yaml')
  for (const [header, fields] of [
    ['apiVersion: v1\nkind: Config', '<<: *locks, cluster: c, user: u'],
    ['', '<<: [*nested, *other]'],
    ['', `namespace: ${name}, <<: *other`],
  ]) {
    writeFileSync(
      file,
      `${header}
current-context: job
clusters: [{ name: c, cluster: { server: '${server.options.server}', certificate-authority: apiserver.crt } }]
users: [{ name: base, user: &base { tokenFile: token } }, { name: u, user: { <<: *base } }]
contexts:
- { name: locks, context: &locks { cluster: c, user: base, namespace: ${name} } }
- { name: nested, context: &nested { <<: *locks, cluster: c, user: u } }
- { name: other, context: &other { cluster: c, user: u, namespace: default } }
- { name: job, context: { ${fields} } }
`,
    )
    await using leases = await open(file)
    assert.equal((await leases.tryRun('report', () => {})).ran, false, fields)
  }
})
