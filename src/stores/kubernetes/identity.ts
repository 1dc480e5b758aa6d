/** Checks the API server's certificate against an IP address where Node.js cannot. */
import { X509Certificate } from 'node:crypto'
import { isIP } from 'node:net'
import tls from 'node:tls'

/**
 * Returns the agent options that check the certificate against `name`, if that is an IP address. Node.js refuses an
 * address as `servername`, and 26.4 and 26.5 match no IPv6 address (nodejs/node#64144).
 *
 * Given as options of a request, they would make Node.js open a new connection for each request.
 */
export function identityOptions(name: string): tls.ConnectionOptions {
  const address = name.replace(/^\[(.*)\]$/, '$1')
  if (!isIP(address)) return {}
  return {
    servername: '',
    checkServerIdentity: (_, certificate) =>
      new X509Certificate(certificate.raw).checkIP(address) ? undefined : tls.checkServerIdentity(address, certificate),
  }
}
