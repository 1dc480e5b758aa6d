import { errorMessage } from '../../util/error-message.js'
import { storeOption } from '../../util/message-style.js'

/** How a store's TLS settings are written. */
export interface TlsSettings {
  /** What precedes the name of an option of `tls.connect`, such as `tls.`. */
  readonly option: string
  /** The URL parameters that name a CA certificate, and that turn verification off. */
  readonly ca: string
  readonly unverified: string
  /** Another remedy for a certificate that does not list the host. */
  readonly otherHost?: string
}

export const TLS_SETTINGS: TlsSettings = { option: 'tls.', ca: 'ca=FILE', unverified: 'tls-verify=no' }

/** The TLS alerts with which a server refuses a client's certificate, as OpenSSL and BoringSSL write them. */
const REFUSAL =
  /alert[ _](certificate[ _](?:expired|required|revoked|unknown)|(?:bad|unsupported)[ _]certificate|unknown[ _]ca)/i

/** Explains that the server did not accept this client's certificate. Returns `null` for any other error. */
export function describeRefusedCertificate(error: unknown): string | null {
  const alert = REFUSAL.exec(errorMessage(error))?.[1]
  if (alert === undefined) return null
  const problem = /required/i.test(alert) ? 'requires a' : 'refused the'
  return `the server ${problem} client certificate (${alert}); use a valid one from an authority that it trusts`
}

/** Explains a failed certificate check. Returns `null` for any other error. `howToTrust` replaces the usual advice. */
export function describeCertificateError(error: unknown, settings = TLS_SETTINGS, howToTrust?: string): string | null {
  // mysql2 overwrites the error's code, so only the message identifies the cause.
  const message = errorMessage(error).trim()
  if (/does not match certificate's altnames/.test(message)) {
    const remedies = ['connect with a name that it lists', settings.otherHost].filter(Boolean)
    return `the server certificate is for another host (${message}); ${remedies.join(', or ')}`
  }
  if (/^certificate (has expired|is not yet valid)/.test(message))
    return `the server ${message}; renew it, or correct this host's clock`
  if (
    !/self.signed certificate|unable to (get|verify) [a-z ]{0,40}certificate|^certificate signature failure/.test(
      message,
    )
  )
    return describeRefusedCertificate(error)
  // Node.js may append advice of its own.
  if (howToTrust) return `the server certificate is not trusted (${message.split(';')[0]}); ${howToTrust}`
  const set = (name: string, cli: string) => storeOption(`${settings.option}${name}`, cli)
  return (
    `the server certificate is not trusted (${message}). Provide its CA certificate with ${set('ca', settings.ca)}, ` +
    `or encrypt without verifying the server with ${set('rejectUnauthorized: false', settings.unverified)}`
  )
}
