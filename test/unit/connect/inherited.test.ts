/** Which stores make the application read its certificates for a thread. Nothing connects here. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import tls from 'node:tls'
import { parseStoreUrl } from '../../../src/connect/store-url.js'
import { SettingsReader } from '../../../src/connect/thread-common/inherited.js'

for (const name of ['PGSSLMODE', 'AWS_ENDPOINT_URL', 'AWS_ENDPOINT_URL_DYNAMODB']) delete process.env[name]

function readerOf(url: string): SettingsReader {
  const reader = new SettingsReader()
  reader.add([parseStoreUrl(url)])
  return reader
}

const PLAIN = `sqlite:leases.db redis://localhost redis+cluster://localhost redis+sentinel://localhost/master
  postgres://localhost/db postgres://localhost/db?sslmode=disable postgres://localhost/db?ssl=0
  postgres://localhost/db?ssl=false mysql://localhost/db mysql://localhost/db?ssl=false etcd://localhost
  zookeeper://localhost mongodb://localhost/db mongodb+srv://db.example.test/db?TLS=false
  dynamodb://table?endpoint=http://localhost`
const ENCRYPTED = `rediss://localhost rediss+cluster://localhost rediss+sentinel://localhost/master
  postgres://localhost/db?sslmode=require postgres://localhost/db?ssl=true postgres://localhost/db?sslcert=/c.pem
  postgres://localhost/db?channel_binding=require mysql://localhost/db?ssl=verify etcds://localhost
  zookeeper://localhost?tls=yes mongodb://localhost/db?ssl=true mongodb+srv://db.example.test/db dynamodb://table
  kubernetes://namespace`

test('only a store with TLS reads the certificates', (t) => {
  const { mock } = t.mock.method(tls, 'getCACertificates')
  const reads = (url: string) => {
    mock.resetCalls()
    readerOf(url).changes()
    return mock.callCount() > 0
  }
  assert.deepEqual(PLAIN.split(/\s+/).filter(reads), [])
  assert.deepEqual(ENCRYPTED.split(/\s+/).filter(reads), ENCRYPTED.split(/\s+/))
})

test('a setting is passed on again only when it has changed', () => {
  const reader = readerOf('rediss://localhost')
  assert.equal(reader.changes().size, 1)
  assert.equal(reader.changes(), undefined)
  tls.setDefaultCACertificates(tls.rootCertificates.slice(0, 1))
  assert.equal(reader.changes().get('tls').certificates.length, 1)
  assert.equal(reader.changes(), undefined)
})
