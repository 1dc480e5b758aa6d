/** Files that the URL of a store names for TLS, and other secrets that must not stand in it. */
import { readFileSync } from 'node:fs'
import { resolve } from 'node:path'
import { usageError } from '../exit.js'
import { homeFolder } from './state-folder.js'
import { invalidUrl } from './url-parts.js'

/** Absolute paths of PEM files. */
export interface TlsFiles {
  /** The authority that signed the server's certificate. */
  readonly ca?: string
  readonly cert?: string
  readonly key?: string
}

export const TLS_FILES: Readonly<Record<keyof TlsFiles, (url: string, path: string) => TlsFiles>> = {
  ca: (url, path) => ({ ca: fileOf(url, 'ca', path) }),
  cert: (url, path) => ({ cert: fileOf(url, 'cert', path) }),
  key: (url, path) => ({ key: fileOf(url, 'key', path) }),
}

export function fileOf(url: string, name: string, path: string, what = 'a PEM file'): string {
  if (path === '' || path.includes('\0')) throw invalidUrl(url, `${name} must be the path of ${what}`)
  return path.startsWith('~/') ? resolve(homeFolder(), path.slice(2)) : resolve(path)
}

export function requireBoth(url: string, { cert, key }: TlsFiles): void {
  if ((cert === undefined) !== (key === undefined))
    throw invalidUrl(url, 'a certificate of the client takes both, cert=/path.pem and key=/path.pem')
}

export function readTlsFiles(paths: TlsFiles): Record<string, Buffer> {
  const files = (['ca', 'cert', 'key'] as const).flatMap((name) => {
    const path = paths[name]
    return path === undefined ? [] : [[name, readNamed(name, path)] as const]
  })
  return Object.fromEntries(files)
}

/** @throws CliError (exit 64) that names the parameter. */
export function readNamed(name: string, path: string): Buffer {
  try {
    return readFileSync(path)
  } catch (cause) {
    const why = (cause as NodeJS.ErrnoException).code ?? String(cause)
    throw usageError(`cannot read ${path} (${why}), which the URL of the store names with ${name}=`, { cause })
  }
}

/**
 * Sets the host that the certificate must match when a driver upgrades `socket` to TLS. For an IP address, mysql2 and
 * older versions of pg pass no host to `tls.connect()`, which then uses the socket's `_host` or else "localhost".
 */
export function setTlsHost(socket: object, host: string): void {
  Object.assign(socket, { _host: host })
}
