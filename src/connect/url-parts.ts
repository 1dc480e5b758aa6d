/** Parses and formats the parts that all server URLs share. */
import { type Address, formatAddress } from '../util/address.js'
import { mayHaveEncodedSeparator, quoteInput, redactUrl, shorten } from '../util/redact.js'
import { InputError } from './input-error.js'

export interface Credentials {
  readonly username: string
  readonly password: string
}

export interface UrlParts {
  readonly endpoints: readonly Address[]
  readonly credentials: Credentials | null
  /** The decoded path without its leading slash, or '' if there is none. */
  readonly path: string
  readonly parameters: ReadonlyMap<string, string>
}

export function invalidUrl(url: string, reason: string, options?: ErrorOptions): Error {
  const shown = mayHaveEncodedSeparator(url) ? reason.replace(/"(?:[^"\\]|\\.)*"/g, '"***"') : reason
  return new InputError(`invalid store URL ${shorten(redactUrl(url))}: ${shown}`, options)
}

// An unencoded @ after the hosts is rejected. It suggests a password with an unencoded /, in which case the apparent
// host is part of the credentials.
const AUTHORITY = /^[a-z+]+:\/\/(?:([^@/?#]*)@)?([^@/?#]*)(?:\/([^@?#]*))?(?:\?([^@#]*))?$/i
const HOST = /^(?:\[([0-9a-f:.]+)\]|([a-z0-9_](?:[a-z0-9_.-]*[a-z0-9_])?))(?::(\d+))?$/i

/** Splits a URL of the form `scheme://user:password@host1:port,host2/path?name=value`. */
export function splitUrl(url: string, defaultPort: number): UrlParts {
  const match = AUTHORITY.exec(url)
  if (!match) {
    const scheme = /^([a-z+]+):(?!\/\/)/i.exec(url)?.[1]
    if (scheme) throw invalidUrl(url, `expected scheme://host:port/…; begin with ${scheme}:// and the host`)
    const hint = 'in a user name, password or parameter, write @ as %40, / as %2F, : as %3A, ? as %3F, # as %23'
    throw invalidUrl(url, `expected scheme://host:port/…; ${hint}`)
  }
  const [, userinfo, hosts = '', path = '', query = ''] = match
  // After a mistyped separator, the password would become part of a value that messages quote.
  if (/[?&;,\s](?:password|pwd)=/i.test(url)) throw misplacedCredentials(url)
  return {
    endpoints: hosts === '' ? [] : hosts.split(',').map((host) => parseAddress(url, host, defaultPort)),
    credentials: userinfo === undefined ? null : parseCredentials(url, userinfo),
    path: decode(url, path),
    parameters: parseQuery(url, query),
  }
}

export const misplacedCredentials = (url: string): Error =>
  invalidUrl(url, `put the user and password before the host: ${url.slice(0, url.indexOf(':'))}://user:password@host`)

export const wrongSeparator = (url: string): Error =>
  invalidUrl(url, 'one parameter runs into the next; write ? before the first parameter and & before each other one')

function parseQuery(url: string, query: string): ReadonlyMap<string, string> {
  // These parameters select which locks are used. Swallowed by another value, they would silently allow two holders.
  if (/[?;,\s](?:locks|holdfast-schema|hash-tag)=/.test(query)) throw wrongSeparator(url)
  const parameters = new Map<string, string>()
  for (const [name, value] of new URLSearchParams(query)) {
    if (parameters.has(name)) throw invalidUrl(url, `the parameter ${quoteInput(name)} is given twice`)
    parameters.set(name, value)
  }
  return parameters
}

function parseAddress(url: string, text: string, defaultPort: number): Address {
  const match = HOST.exec(text)
  const host = match?.[1] ?? match?.[2]
  if (!match || host === undefined)
    throw invalidUrl(url, 'each address must be host or host:port; separate addresses with commas')
  const port = match[3] === undefined ? defaultPort : Number(match[3])
  if (port < 1 || port > 65_535) throw invalidUrl(url, 'the port must be between 1 and 65535')
  return { host, port }
}

function parseCredentials(url: string, userinfo: string): Credentials {
  const colon = userinfo.indexOf(':')
  const [username, password] = colon === -1 ? [userinfo, ''] : [userinfo.slice(0, colon), userinfo.slice(colon + 1)]
  return { username: decode(url, username), password: decode(url, password) }
}

export function decode(url: string, text: string): string {
  let decoded: string
  try {
    decoded = decodeURIComponent(text)
  } catch (cause) {
    throw invalidUrl(url, '% must be followed by two hex digits that encode UTF-8; write a literal % as %25', { cause })
  }
  if (decoded.includes('\0')) throw invalidUrl(url, 'NUL characters are not allowed')
  return decoded
}

export const formatHosts = (endpoints: readonly Address[]): string => endpoints.map(formatAddress).join(',')

/** Builds a query string, including the `?`. Returns '' if no parameter is set. */
export function formatQuery(parameters: Readonly<Record<string, string | undefined>>): string {
  const pairs = Object.entries(parameters).flatMap(([name, value]) =>
    value === undefined ? [] : [`${name}=${encodeURIComponent(value).replaceAll('%2F', '/')}`],
  )
  return pairs.length > 0 ? `?${pairs.join('&')}` : ''
}

/** Builds the `user:password@` prefix. If `mask` is given, it replaces both. */
export function formatCredentials(credentials: Credentials | null, mask?: string): string {
  if (credentials === null) return ''
  const { username, password } = credentials
  return `${mask ?? [username, ...(password === '' ? [] : [password])].map(encodeURIComponent).join(':')}@`
}
