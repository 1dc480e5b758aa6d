/** Advice that the PostgreSQL and MySQL error messages share. */
import { errorMessage } from '../../util/error-message.js'
import { forAudience } from '../../util/message-style.js'

/** Recommends the table store. It says "all clients" because table leases and session locks ignore each other. */
export const useTableStore = (database: 'postgres' | 'mysql'): string =>
  `switch all clients to ${forAudience({
    library: `${database}TableStore (locks=table in a URL)`,
    cli: 'table leases with the URL parameter locks=table',
  })}`

/** Explains a failed certificate check, or returns `null`. `url` names the URL parameters that fix it. */
export function describeCertificateError(
  error: unknown,
  url: { readonly ca: string; readonly unverified: string; readonly anyName?: string },
): string | null {
  // mysql2 overwrites the error's code, so only the message identifies the cause.
  const message = errorMessage(error)
  if (/does not match certificate's altnames/.test(message))
    return (
      `the server certificate is for another host (${message}); connect with a name that it lists` +
      (url.anyName ? `, or check only the issuer by replacing the URL's TLS mode with ${url.anyName}` : '')
    )
  if (/^certificate (has expired|is not yet valid)/.test(message))
    return `the server ${message}; renew it, or correct this host's clock`
  if (!/^(self.signed certificate|unable to (get|verify) .*certificate)/.test(message)) return null
  const setting = (option: string, cli: string) => forAudience({ library: `${option} (${cli} for connect())`, cli })
  return (
    `the server certificate is not trusted (${message}). Provide its CA certificate with ` +
    `${setting("the driver's ssl.ca", url.ca)}, or encrypt without verifying the server with ` +
    setting('ssl.rejectUnauthorized: false', url.unverified) +
    ', in place of the current TLS mode'
  )
}
