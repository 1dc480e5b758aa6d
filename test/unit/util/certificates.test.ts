import assert from 'node:assert/strict'
import { test } from 'node:test'
import { describeCertificateError } from '../../../src/stores/shared/certificates.js'

for (const [message, expected] of [
  ['self-signed certificate', /not trusted.*tls\.ca \(ca=FILE in a URL\).*tls-verify=no/],
  ['self signed certificate in certificate chain', /not trusted/],
  ['unable to get local issuer certificate', /not trusted/],
  ['unable to verify the first certificate', /not trusted/],
  ["Hostname/IP does not match certificate's altnames: IP: ::1 is not in the cert's list: ", /another host.*lists$/],
  ['certificate signature failure', /not trusted/],
  ['certificate has expired', /renew it/],
  ['sslv3 alert certificate expired', /^the server refused the client certificate/],
  ['tlsv13 alert certificate required', /^the server requires a client certificate/],
] as const)
  test(`explains ${message}`, () => assert.match(describeCertificateError(new Error(message)), expected))

test('leaves other errors alone', () => assert.equal(describeCertificateError(new Error('read ECONNRESET')), null))
