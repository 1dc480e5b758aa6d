/** TLS and password files that a store URL refers to by path, so that the URL's parameters contain no secrets. */

import { fileProblem, MAX_TLS_FILE_BYTES, readFileUpTo } from '../util/read-file.js'
import { InputError } from './input-error.js'
import { file, flag, namesOf, type ParameterTable, type Query } from './parameters.js'
import { invalidUrl } from './url-parts.js'

/** The files are absolute paths of PEM files. */
export interface TlsParameters {
  /** The certificate authority to trust. */
  readonly ca?: string
  readonly cert?: string
  readonly key?: string
  readonly verify?: boolean
}

export const TLS_PARAMETERS: ParameterTable<TlsParameters> = {
  ca: file('ca'),
  cert: file('cert'),
  key: file('key'),
  verify: flag('tls-verify'),
}

/** Separates the keys of `TLS_PARAMETERS` from all others, so that no other parameter counts as a TLS setting. */
export function splitTls<Others>(
  parameters: TlsParameters & Others,
): [TlsParameters, Omit<Others, keyof TlsParameters>] {
  const select = (isTls: boolean) =>
    Object.fromEntries(Object.entries(parameters).filter(([key]) => Object.hasOwn(TLS_PARAMETERS, key) === isTls))
  return [select(true), select(false) as Omit<Others, keyof TlsParameters>]
}

/** Rejects TLS parameters in a URL whose scheme does not use TLS. */
export function rejectTlsParameters(url: string, query: Query, tlsScheme: string): void {
  const name = namesOf(TLS_PARAMETERS).find((each) => query.has(each))
  if (name) throw invalidUrl(url, `${name} requires TLS; use ${tlsScheme}://`)
}

export function validateTls(url: string, { ca, cert, key, verify }: TlsParameters): void {
  if ((cert === undefined) !== (key === undefined))
    throw invalidUrl(url, 'a client certificate requires both cert=/path.pem and key=/path.pem')
  if (ca !== undefined && verify === false)
    throw invalidUrl(url, 'tls-verify=no would ignore ca; remove one of the two')
}

/**
 * Reads the file given by the URL parameter `name`.
 * @throws InputError if it cannot be read, or is too large.
 */
export function readParameterFile(name: string, path: string, maxBytes = MAX_TLS_FILE_BYTES): Buffer {
  try {
    return readFileUpTo(path, maxBytes)
  } catch (cause) {
    const why = fileProblem(cause)
    throw new InputError(`cannot read ${path} (${why}); check the ${name} parameter of the store URL`, { cause })
  }
}

/** Decodes the contents of a password file, without a byte-order mark. */
export function decodePassword(path: string, bytes: Uint8Array): string {
  try {
    return new TextDecoder('utf-8', { fatal: true }).decode(bytes)
  } catch (cause) {
    throw new InputError(`the password file ${path} is not valid UTF-8; save it with that encoding`, { cause })
  }
}

export const describeFile = (name: string, path: string, problem: string): string =>
  `${path} ${problem}; check the ${name} parameter of the store URL`

/**
 * Sets the host that the certificate must match when a driver upgrades `socket` to TLS. For an IP address, mysql2 and
 * older versions of pg pass no host to `tls.connect()`, which then uses the socket's `_host` or else "localhost".
 */
export function setTlsHost(socket: object, host: string): void {
  Object.assign(socket, { _host: host })
}
