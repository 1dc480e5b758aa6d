/** The TCP address of a server. */
export interface Address {
  readonly host: string
  readonly port: number
}

/** Formats an address as `host:port`, with an IPv6 host in brackets. */
export const formatAddress = ({ host, port }: Address): string => `${host.includes(':') ? `[${host}]` : host}:${port}`

/**
 * Translates the `host:port` that a server advertises into an address that this client can reach. Compatible with
 * `natMap` in ioredis and `nodeAddressMap` in node-redis.
 */
export type AddressMap = Readonly<Record<string, Address>> | ((address: string) => Address | null | undefined)

export function mapAddress(map: AddressMap | null | undefined, address: Address): Address {
  const name = `${address.host}:${address.port}`
  return (typeof map === 'function' ? map(name) : map?.[name]) ?? address
}
