/** Every way to ask for TLS selects a mode that `tls-refusals.test.ts` checks, or is refused. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { adapterFor, parseStoreUrl } from '../../../src/connect/store-url.js'
import { etcdStore } from '../../../src/stores/etcd.js'
import { kubernetesStore } from '../../../src/stores/kubernetes.js'

const SPELLINGS = {
  'rediss://h?tls-verify=yes': 'ssl_cert_reqs=required ssl_cert_reqs=CERT_REQUIRED',
  'postgres://h/d?sslmode=verify-full': 'sslrootcert=system ssl=yes ssl=on ssl={} ssl={"rejectUnauthorized":true}',
  'mysql://h/d?ssl=verify':
    'ssl=true ssl={} ssl-mode=VERIFY_IDENTITY sslmode=verify_identity sslaccept=strict useSSL=true tls=true tls=yes',
  'mysql://h/d?ssl=verify&ssl-ca=x': 'ssl-ca=x&sslMode=VERIFY_IDENTITY',
  'mysql://h/d?ssl=verify-ca': 'ssl_mode=VERIFY_CA',
  'mysql://h/d?ssl=encrypt': 'ssl-mode=REQUIRED ssl-mode=PREFERRED tls=skip-verify sslaccept=accept_invalid_certs',
}

for (const [url, queries] of Object.entries(SPELLINGS))
  test(`${url} keeps its meaning in other spellings, and when it is passed to a command`, () => {
    for (const query of queries.split(' ')) {
      const store = parseStoreUrl(url.replace(/\?.*/, `?${query}`))
      assert.deepEqual(store, parseStoreUrl(url), query)
      assert.deepEqual(parseStoreUrl(adapterFor(store).format(store)), store, query)
    }
  })

test('TLS settings that would have no effect are refused', () => {
  for (const scheme of ['rediss', 'etcds', 'zookeeper'])
    assert.throws(() => parseStoreUrl(`${scheme}://h?ca=x&tls-verify=no`), /would ignore ca/)
  for (const scheme of ['redis', 'etcd']) assert.throws(() => parseStoreUrl(`${scheme}://h?ca=x`), /requires TLS/)
  assert.throws(() => parseStoreUrl('rediss://?socket=x'), /cannot be used with TLS/)
  const server = 'http://127.0.0.1:1'
  assert.throws(() => etcdStore({ endpoints: [server], tls: {} }), /https:/)
  assert.throws(() => kubernetesStore({ server, kubernetesNamespace: 'n' }), /https:/)
})
