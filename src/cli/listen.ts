import { once } from 'node:events'
import type { AddressInfo, Server } from 'node:net'
import { type Address, formatAddress } from '../util/address.js'
import { redactUrl } from '../util/redact.js'
import { usageError } from './exit.js'

const REMEDIES: Record<string, string> = {
  EADDRINUSE: 'the port is in use; give each process its own',
  EACCES: 'permission denied; use a port above 1023',
}

export function parseListenAddress(text: string, flag: string): Address {
  const [, ipv6, name, port] = /^(?:(?:\[([\w:.%]+)\]|([\w.-]+))?:)?(\d{1,5})$/.exec(text) ?? []
  if (port !== undefined && Number(port) <= 65_535) return { host: ipv6 ?? name ?? '127.0.0.1', port: Number(port) }
  throw usageError(
    `${flag} must be PORT or HOST:PORT, such as 9464, 0.0.0.0:9464 or [::1]:9464, ` +
      `but got ${JSON.stringify(redactUrl(text))}`,
  )
}

/**
 * Resolves with the address that was bound.
 * @throws CliError (exit 64) if it cannot be bound.
 */
export async function listen(server: Server, address: Address, flag: string): Promise<Address> {
  try {
    await once(server.listen(address), 'listening')
  } catch (cause) {
    const { code = 'unknown error' } = cause as NodeJS.ErrnoException
    const remedy = REMEDIES[code] ?? 'the host must be an address of this machine'
    throw usageError(`${flag} could not listen on ${formatAddress(address)} (${code}): ${remedy}`, { cause })
  }
  return { ...address, port: (server.address() as AddressInfo).port }
}
