/** Certificates and secrets as people save them. Opening a store does not connect, so no server is needed. */
import assert from 'node:assert/strict'
import { generateKeyPairSync, X509Certificate } from 'node:crypto'
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { after, test } from 'node:test'
import { accessGuard } from '../../../src/cli/dashboard/access.js'
import { connect } from '../../../src/connect/index.js'
import { tcpProxy } from '../../../src/verification/faults/index.js'
import { makeCertificates } from '../../support/servers/certificates.js'

const directory = mkdtempSync(join(tmpdir(), 'holdfast-'))
after(() => rmSync(directory, { recursive: true }))
const { ca, certFile, keyFile } = makeCertificates(directory)
const refusing = await tcpProxy({ port: 1 })
refusing.refuse()
after(() => refusing.close())
const host = `127.0.0.1:${refusing.port}`

function save(name: string, contents: string | Buffer): string {
  writeFileSync(join(directory, name), contents)
  return join(directory, name)
}
const pem = String(ca)
const empty = save('empty', '')
const UNUSABLE = [
  empty,
  directory,
  save('binary', new X509Certificate(pem).raw),
  save('cut', pem.slice(0, 200)),
  save('one-line', pem.replaceAll('\n', '\\n')),
]
const USABLE = [save('windows', `\ufeff${pem.replaceAll('\n', '\r\n')}`), save('bundle', pem + pem.slice(0, 200))]
const { privateKey } = generateKeyPairSync('ec', { namedCurve: 'prime256v1' })
const lockedKey = save('locked', privateKey.export({ type: 'pkcs8', format: 'pem', cipher: 'aes128', passphrase: 'p' }))

async function warningsOf(url: string): Promise<string> {
  const messages: string[] = []
  const leases = await connect(url, { onWarning: ({ message }) => void messages.push(message) })
  await leases.close()
  return messages.join()
}

/** Only an unreadable file is refused. Any other may be replaced before the store connects. */
async function assertNamed(url: string, path: string): Promise<void> {
  if (path === directory) await assert.rejects(warningsOf(url), ({ message }) => message.includes(`${path} `))
  else assert.ok((await warningsOf(url)).includes(`${path} `), url)
}

for (const [scheme, rest, ca, cert, key, unverified] of [
  ['rediss', '?', 'ca', 'cert', 'key'],
  ['etcds', '?', 'ca', 'cert', 'key'],
  ['zookeeper', '?', 'ca', 'cert', 'key'],
  ['postgres', '/db?', 'sslrootcert', 'sslcert', 'sslkey', 'sslmode=no-verify'],
  ['mysql', '/db?ssl=verify&', 'ssl-ca', 'ssl-cert', 'ssl-key'],
  ['mongodb', '/db?tls=true&', 'tlsCAFile', 'tlsCertificateKeyFile', null, 'tlsAllowInvalidCertificates=true'],
])
  test(`${scheme} names an unusable TLS file, and accepts any that works`, async () => {
    const url = `${scheme}://${host}${rest}`
    for (const path of UNUSABLE) {
      await assertNamed(`${url}${ca}=${path}`, path)
      await assertNamed(`${url}${cert}=${path}${key ? `&${key}=${keyFile}` : ''}`, path)
    }
    for (const path of key ? [...UNUSABLE, lockedKey] : [])
      await assertNamed(`${url}${cert}=${certFile}&${key}=${path}`, path)
    for (const path of USABLE) assert.equal(await warningsOf(`${url}${ca}=${path}`), '')
    if (unverified) assert.match(await warningsOf(`${url}${ca}=${empty}&${unverified}`), /empty is empty/)
  })

test('an empty file that the server may not need is accepted', async () => {
  for (const url of [`mysql://${host}/db?server-public-key`, `redis+sentinel://${host}/main?sentinel-password-file`])
    assert.equal(await warningsOf(`${url}=${empty}`), '')
})

test("the dashboard's password works with and without the space after it", () => {
  const guard = accessGuard('127.0.0.1', save('password', 'secret \n'))
  const admits = (password: string) => !guard({ authorization: `Basic ${btoa(`ada:${password}`)}` })
  assert.deepEqual(['secret', 'secret ', 'secre', ' ', ''].filter(admits), ['secret', 'secret '])
  assert.throws(() => accessGuard('127.0.0.1', empty), /empty must contain the password/)
})

test('a password file must be UTF-8, with or without a byte-order mark', async () => {
  const sentinel = (path: string) => warningsOf(`redis+sentinel://${host}/main?sentinel-password-file=${path}`)
  for (const bytes of [Buffer.from('Größe\n', 'latin1'), Buffer.from('\ufeffsecret', 'utf16le')]) {
    const path = save('encoded', bytes)
    assert.throws(() => accessGuard('127.0.0.1', path), /encoded is not valid UTF-8; save it/)
    await assert.rejects(sentinel(path), /encoded is not valid UTF-8; save it/)
  }
  for (const text of ['Größe\n', '\ufeffGröße\r\n']) {
    const path = save('encoded', text)
    const authorization = `Basic ${Buffer.from('ada:Größe').toString('base64')}`
    assert.equal(accessGuard('127.0.0.1', path)({ authorization }), undefined)
    assert.equal(await sentinel(path), '')
  }
})
