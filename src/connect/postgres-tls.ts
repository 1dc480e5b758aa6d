/** The `ssl` and `sslmode` parameters of a PostgreSQL URL. pg validates neither. */
import { invalidUrl } from './url-parts.js'

export const TLS_FILES = ['sslrootcert', 'sslcert', 'sslkey']
const MODES = ['disable', 'allow', 'prefer', 'require', 'verify-ca', 'verify-full', 'no-verify']

/** The `sslmode` that each value of `ssl` stands for. */
const SSL_VALUES = new Map<string, string>([
  ...MODES.map((mode) => [mode, mode] as const),
  ...['false', '0', 'no', 'off'].map((text) => [text, 'disable'] as const),
  ...['true', '1', 'yes', 'on', '{}', '{"rejectunauthorized":true}'].map((text) => [text, 'verify-full'] as const),
  ['{"rejectunauthorized":false}', 'no-verify'],
])
/** pg takes any other text for an object of TLS options, and throws from an event listener when it reads them. */
const UNDERSTOOD = ['true', '1', '0', 'no-verify']

const normalise = (ssl: string): string => ssl.toLowerCase().replaceAll(' ', '')

/** The values of `ssl` that insist on a verified server. Unlike them, `true` is often combined with `no-verify`. */
const VERIFYING = ['verify-ca', 'verify-full', '{"rejectunauthorized":true}']

/**
 * Refuses TLS parameters that pg would not follow, and replaces a value of `ssl` that it would misread. The errors do
 * not quote `ssl`, because JSON can contain a key.
 */
export function resolveTls(url: string, query: Map<string, string>): void {
  const [ssl = '', sslmode] = [query.get('ssl'), query.get('sslmode')]
  const implied = SSL_VALUES.get(normalise(ssl))
  if (sslmode && !MODES.includes(sslmode)) throw invalidUrl(url, `sslmode must be one of ${MODES.join(', ')}`)
  if (ssl && !implied)
    throw invalidUrl(url, `ssl must be true or false; for other settings, use sslmode (${MODES.join(', ')})`)
  const contradiction = (first: string, second: string) =>
    invalidUrl(url, `${first} and ${second} contradict each other; remove the one that you do not mean`)
  if (implied && sslmode) {
    const losesCheck = sslmode === 'no-verify' && VERIFYING.includes(normalise(ssl))
    if (losesCheck || (implied === 'disable') !== (sslmode === 'disable'))
      throw contradiction('ssl', `sslmode=${sslmode}`)
  }
  // libpq ignores the files in this mode, so a URL from a template may name some that do not exist.
  if (sslmode === 'disable') for (const name of TLS_FILES) query.delete(name)
  const file = TLS_FILES.find((name) => query.get(name))
  if (file && implied === 'disable') throw contradiction('ssl=false', file)
  // pg ignores `ssl` beside either of these.
  if (sslmode || file || !implied || UNDERSTOOD.includes(ssl)) return
  query.delete('ssl')
  query.set('sslmode', implied)
}
