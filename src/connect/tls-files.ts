/** TLS and password files that a store URL refers to by path, so that the URL's parameters contain no secrets. */
import { readFileSync } from 'node:fs'
import { InputError } from './input-error.js'
import { resolvePath } from './paths.js'
import { invalidUrl } from './url-parts.js'

/** Absolute paths of PEM files. */
export interface TlsFiles {
  /** The certificate authority to trust. */
  readonly ca?: string
  readonly cert?: string
  readonly key?: string
}

export const TLS_FILES: Readonly<Record<keyof TlsFiles, (url: string, path: string) => TlsFiles>> = {
  ca: (url, path) => ({ ca: parseFileParameter(url, 'ca', path) }),
  cert: (url, path) => ({ cert: parseFileParameter(url, 'cert', path) }),
  key: (url, path) => ({ key: parseFileParameter(url, 'key', path) }),
}

export function parseFileParameter(url: string, name: string, path: string, expected = 'a PEM file'): string {
  if (path === '' || path.includes('\0')) throw invalidUrl(url, `${name} must be the path of ${expected}`)
  return resolvePath(path)
}

export function validateClientCertificate(url: string, { cert, key }: TlsFiles): void {
  if ((cert === undefined) !== (key === undefined))
    throw invalidUrl(url, 'a client certificate requires both cert=/path.pem and key=/path.pem')
}

export function readTlsFiles(paths: TlsFiles): Record<string, Buffer> {
  const files = (['ca', 'cert', 'key'] as const).flatMap((name) => {
    const path = paths[name]
    return path === undefined ? [] : [[name, readParameterFile(name, path)] as const]
  })
  return Object.fromEntries(files)
}

/**
 * Reads the file given by the URL parameter `name`.
 * @throws InputError if it cannot be read.
 */
export function readParameterFile(name: string, path: string): Buffer {
  try {
    return readFileSync(path)
  } catch (cause) {
    const code = (cause as NodeJS.ErrnoException).code ?? String(cause)
    throw new InputError(`cannot read ${path} (${code}); check the ${name} parameter of the store URL`, { cause })
  }
}

/**
 * Sets the host that the certificate must match when a driver upgrades `socket` to TLS. For an IP address, mysql2 and
 * older versions of pg pass no host to `tls.connect()`, which then uses the socket's `_host` or else "localhost".
 */
export function setTlsHost(socket: object, host: string): void {
  Object.assign(socket, { _host: host })
}
